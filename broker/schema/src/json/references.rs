//! Where a `$ref` leads: into the schema itself or into one of its imports, and nowhere else.

use std::collections::HashMap;
use std::ptr;

use percent_encoding::percent_decode_str;

use super::uri;
use crate::document::Document;
use crate::{Budget, SchemaError};

/// Keywords whose values are data, in which `$id` means nothing.
const DATA_KEYWORDS: [&str; 4] = ["const", "default", "enum", "examples"];
/// Keywords whose values map names, which may look like keywords, to schemas.
const MAP_KEYWORDS: [&str; 6] =
    ["$defs", "definitions", "dependencies", "dependentSchemas", "patternProperties", "properties"];

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Draft {
    V4,
    V6,
    V7,
    V2019,
    V2020,
}

impl Draft {
    /// The draft whose own schema `address` points to, or into.
    pub(super) fn at(address: &str) -> Option<Self> {
        let (_, path) = address.split_once("://json-schema.org/")?;
        match split_fragment(path).0 {
            "draft-04/schema" => Some(Self::V4),
            "draft-06/schema" => Some(Self::V6),
            "draft-07/schema" => Some(Self::V7),
            "draft/2019-09/schema" => Some(Self::V2019),
            "draft/2020-12/schema" => Some(Self::V2020),
            _ => None,
        }
    }

    /// The address and the anchor that a schema gives itself. Either may be empty.
    fn identity(self, document: &Document) -> (&str, &str) {
        split_fragment(document.text_of(if self == Self::V4 { "id" } else { "$id" }).unwrap_or_default())
    }
}

fn split_fragment(reference: &str) -> (&str, &str) {
    reference.split_once('#').unwrap_or((reference, ""))
}

/// A part of a document, with what is needed to read it.
#[derive(Clone, Copy)]
pub(super) struct Place<'a> {
    pub(super) document: &'a Document,
    pub(super) draft: Draft,
    /// The position of the nearest resource around it.
    resource: usize,
}

/// A whole text, or a schema in it that has an address of its own.
struct Resource<'a> {
    address: String,
    top: Place<'a>,
    /// The whole text that it lies in.
    text: usize,
}

#[derive(Default)]
pub(super) struct References<'a> {
    resources: Vec<Resource<'a>>,
    by_document: HashMap<*const Document, Place<'a>>,
    by_address: HashMap<String, Place<'a>>,
    by_import_name: HashMap<&'a str, Place<'a>>,
    anchors: HashMap<(usize, String), Place<'a>>,
}

impl<'a> References<'a> {
    /// Finds all addresses and anchors. Also returns the place of `root`.
    pub(super) fn new(
        root: &'a Document,
        imports: &'a [(&'a str, Document)],
        budget: &mut Budget,
    ) -> Result<(Self, Place<'a>), SchemaError> {
        let mut this = Self::default();
        let root = this.add_resource(root, "", Draft::V7, None, budget)?;
        for (name, document) in imports {
            let (name, _) = split_fragment(name);
            let address = this.address_of(name, root, budget)?;
            let top = this.add_resource(document, &address, root.draft, None, budget)?;
            this.by_address.entry(address).or_insert(top);
            this.by_import_name.entry(name).or_insert(top);
        }
        Ok((this, root))
    }

    /// The place of `document`, which lies directly in the schema at `parent`.
    pub(super) fn enter(&self, parent: Place<'a>, document: &'a Document) -> Place<'a> {
        self.by_document.get(&ptr::from_ref(document)).copied().unwrap_or(Place { document, ..parent })
    }

    pub(super) fn follow(
        &self,
        reference: &str,
        from: Place<'a>,
        budget: &mut Budget,
    ) -> Result<Option<Place<'a>>, SchemaError> {
        let (address, fragment) = split_fragment(reference);
        if address.is_empty() {
            // Generators put an `$id` on inner schemas and still point at the definitions of the whole text.
            let resource = &self.resources[from.resource];
            let tops = [resource.top, self.resources[resource.text].top];
            return Ok(tops.into_iter().find_map(|top| self.find(fragment, top)));
        }
        let resolved = self.address_of(address, from, budget)?;
        let top = self.by_import_name.get(address).or_else(|| self.by_address.get(&resolved));
        Ok(top.and_then(|top| self.find(fragment, *top)))
    }

    fn find(&self, fragment: &str, top: Place<'a>) -> Option<Place<'a>> {
        let fragment = percent_decode_str(fragment).decode_utf8().ok()?;
        if !fragment.is_empty() && !fragment.starts_with('/') {
            return self.anchors.get(&(top.resource, fragment.into_owned())).copied();
        }
        fragment.split('/').skip(1).try_fold(top, |place, token| {
            let inner = match place.document {
                Document::Array(items) => items.get(token.parse::<usize>().ok()?),
                object => object.get(&token.replace("~1", "/").replace("~0", "~")),
            };
            Some(self.enter(place, inner?))
        })
    }

    fn address_of(
        &self,
        reference: &str,
        from: Place<'a>,
        budget: &mut Budget,
    ) -> Result<String, SchemaError> {
        resolve(&self.resources[from.resource].address, reference, budget)
    }

    fn add_resource(
        &mut self,
        document: &'a Document,
        base: &str,
        inherited: Draft,
        text: Option<usize>,
        budget: &mut Budget,
    ) -> Result<Place<'a>, SchemaError> {
        let draft = document.text_of("$schema").and_then(Draft::at).unwrap_or(inherited);
        let address = resolve(base, draft.identity(document).0, budget)?;
        let top = Place { document, draft, resource: self.resources.len() };
        self.by_document.insert(document, top);
        self.by_address.entry(address.clone()).or_insert(top);
        self.resources.push(Resource { address, top, text: text.unwrap_or(top.resource) });
        self.scan_keywords(top, budget)?;
        Ok(top)
    }

    fn scan(&mut self, place: Place<'a>, budget: &mut Budget) -> Result<(), SchemaError> {
        for document in place.document.as_array().unwrap_or_default() {
            self.scan(Place { document, ..place }, budget)?;
        }
        let is_only_a_reference = place.draft < Draft::V2019 && place.document.text_of("$ref").is_some();
        if is_only_a_reference || place.draft.identity(place.document).0.is_empty() {
            return self.scan_keywords(place, budget);
        }
        let around = &self.resources[place.resource];
        let (base, text) = (around.address.clone(), around.text);
        self.add_resource(place.document, &base, place.draft, Some(text), budget).map(drop)
    }

    fn scan_keywords(&mut self, place: Place<'a>, budget: &mut Budget) -> Result<(), SchemaError> {
        let Some(members) = place.document.as_object() else { return Ok(()) };
        let anchors =
            ["$anchor", "$dynamicAnchor"].into_iter().filter_map(|keyword| place.document.text_of(keyword));
        for anchor in
            anchors.chain([place.draft.identity(place.document).1]).filter(|anchor| !anchor.is_empty())
        {
            self.anchors.entry((place.resource, anchor.to_owned())).or_insert(place);
        }
        for (keyword, document) in members {
            if MAP_KEYWORDS.contains(&keyword.as_str()) {
                for (_, document) in document.as_object().into_iter().flatten() {
                    self.scan(Place { document, ..place }, budget)?;
                }
            } else if !DATA_KEYWORDS.contains(&keyword.as_str()) {
                self.scan(Place { document, ..place }, budget)?;
            }
        }
        Ok(())
    }
}

/// A long base is written once, and read and copied several times for each address that builds on it.
fn resolve(base: &str, reference: &str, budget: &mut Budget) -> Result<String, SchemaError> {
    budget.spend_on_bytes(8 * (base.len() + reference.len()))?;
    Ok(uri::resolve(base, reference))
}
