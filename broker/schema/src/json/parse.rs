//! From documents to nodes. Only what the root leads to is read, from a list and not by recursion.

use std::collections::{HashMap, HashSet};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use indexmap::{IndexMap, IndexSet};

use super::model::{
    ArrayRules, Branch, Combination, Graph, Limits, Node, NodeId, NumberRules, ObjectRules, Quantifier,
    Shape, StringRules, TypeRules,
};
use super::patterns;
use super::references::{Draft, Place, References};
use super::values::{Number, ValueKey};
use crate::budget::BYTES_PER_STEP;
use crate::document::Document;
use crate::error::excerpt;
use crate::{Budget, SchemaError};

/// The memory of a node with typical rules.
const STEPS_PER_NODE: usize = 12;

/// The keywords by which a schema without `type` has rules for a type.
const KEYWORDS_OF_TYPES: [(&str, &[&str]); 4] = [
    ("number", &["minimum", "maximum", "exclusiveMinimum", "exclusiveMaximum", "multipleOf"]),
    ("string", &["minLength", "maxLength", "pattern"]),
    (
        "array",
        &[
            "items",
            "prefixItems",
            "additionalItems",
            "unevaluatedItems",
            "minItems",
            "maxItems",
            "uniqueItems",
            "contains",
        ],
    ),
    (
        "object",
        &[
            "properties",
            "patternProperties",
            "additionalProperties",
            "unevaluatedProperties",
            "propertyNames",
            "required",
            "minProperties",
            "maxProperties",
            "dependencies",
            "dependentRequired",
            "dependentSchemas",
        ],
    ),
];

/// In drafts before this one the keyword means nothing.
fn first_draft_with(keyword: &str) -> Draft {
    match keyword {
        "const" | "contains" | "propertyNames" => Draft::V6,
        "if" | "then" | "else" => Draft::V7,
        "$recursiveRef"
        | "dependentRequired"
        | "dependentSchemas"
        | "minContains"
        | "maxContains"
        | "unevaluatedItems"
        | "unevaluatedProperties" => Draft::V2019,
        "$dynamicRef" | "prefixItems" => Draft::V2020,
        _ => Draft::V4,
    }
}

pub(super) fn parse(
    root: &Document,
    imports: &[(&str, Document)],
    budget: &mut Budget,
) -> Result<Graph, SchemaError> {
    let (references, place) = References::new(root, imports, budget)?;
    let mut parser = Parser {
        references,
        budget,
        place,
        graph: Graph::default(),
        ids: HashMap::new(),
        unread: Vec::new(),
    };
    parser.graph.root = parser.id_of(place);
    while let Some((id, place)) = parser.unread.pop() {
        parser.place = place;
        parser.graph[id] = parser.node()?;
    }
    find_meanings(&mut parser.graph);
    Ok(parser.graph)
}

/// Follows each chain of references once. A chain that bites its tail ends at one of its references.
fn find_meanings(graph: &mut Graph) {
    let mut seen = HashSet::new();
    for start in graph.ids() {
        let (mut chain, mut end) = (Vec::new(), start);
        while seen.insert(end) {
            graph[end].meaning = end;
            chain.push(end);
            match &graph[end].shape {
                Shape::Reference(target) => end = *target,
                Shape::Combination(combination) => {
                    if let [only] = &combination.branches[..] {
                        end = only.node;
                    }
                }
                _ => {}
            }
        }
        for link in chain {
            graph[link].meaning = graph[end].meaning;
        }
    }
}

struct Parser<'a> {
    references: References<'a>,
    budget: &'a mut Budget,
    /// The schema being read.
    place: Place<'a>,
    graph: Graph,
    ids: HashMap<*const Document, NodeId>,
    unread: Vec<(NodeId, Place<'a>)>,
}

impl<'a> Parser<'a> {
    fn id_of(&mut self, place: Place<'a>) -> NodeId {
        *self.ids.entry(place.document).or_insert_with(|| {
            let id = self.graph.add(Shape::Anything);
            self.unread.push((id, place));
            id
        })
    }

    fn child(&mut self, document: &'a Document) -> NodeId {
        self.id_of(self.references.enter(self.place, document))
    }

    fn flaw(&mut self, complaint: std::fmt::Arguments) {
        let document = self.place.document;
        self.graph
            .first_flaw
            .get_or_insert_with(|| format!("{complaint}, in {}", excerpt(&document.to_string())));
    }

    fn get(&self, keyword: &str) -> Option<&'a Document> {
        self.place.document.get(keyword).filter(|_| self.place.draft >= first_draft_with(keyword))
    }

    /// The value of a keyword. It is a flaw if there is one that `convert` refuses.
    fn read<Read>(
        &mut self,
        keyword: &str,
        expected: &str,
        convert: fn(&'a Document) -> Option<Read>,
    ) -> Option<Read> {
        let read = convert(self.get(keyword)?);
        if read.is_none() {
            self.flaw(format_args!("\"{keyword}\" must be {expected}"));
        }
        read
    }

    fn schema(&mut self, keyword: &str) -> Option<NodeId> {
        self.get(keyword).map(|document| self.child(document))
    }

    fn named_schemas(&mut self, keyword: &str) -> Vec<(String, NodeId)> {
        let members = self.read(keyword, "an object", Document::as_object).into_iter().flatten();
        members.map(|(name, document)| (name.clone(), self.child(document))).collect()
    }

    fn counts(&mut self, keywords: [&str; 2]) -> Limits<usize> {
        let [least, most] = keywords.map(|keyword| {
            self.read(keyword, "a whole number, 0 or more", |value| number(value)?.as_count())
        });
        Limits { least, most }
    }

    fn node(&mut self) -> Result<Node, SchemaError> {
        self.budget.spend(STEPS_PER_NODE)?;
        let shape = match self.place.document {
            Document::Object(_) => self.shape()?,
            Document::Boolean(true) => Shape::Anything,
            Document::Boolean(false) => Shape::Nothing,
            _ => {
                self.flaw(format_args!("a schema must be an object, true or false"));
                Shape::Anything
            }
        };
        for keyword in ["title", "description"] {
            self.read(keyword, "a string", Document::as_str);
        }
        Ok(Node {
            shape,
            has_default: self.get("default").is_some(),
            is_connect_bytes: self.place.document.text_of("connect.type") == Some("bytes"),
            unevaluated_properties: self.schema("unevaluatedProperties"),
            unevaluated_items: self.schema("unevaluatedItems"),
            ..Node::default()
        })
    }

    fn shape(&mut self) -> Result<Shape, SchemaError> {
        let mut parts = Vec::new();
        for keyword in ["$ref", "$recursiveRef", "$dynamicRef"] {
            parts.extend(self.reference(keyword)?.map(|shape| (keyword, shape)));
        }
        // Until draft 7 a reference hides the keywords beside it.
        if !parts.is_empty() && self.place.draft < Draft::V2019 {
            return self.join(Quantifier::All, parts);
        }
        self.add_types(&mut parts)?;
        let lists =
            [self.read("enum", "a list", Document::as_array), self.get("const").map(std::slice::from_ref)];
        for values in lists.into_iter().flatten() {
            let keys = values.iter().map(|value| key_of(value, self.budget));
            parts.push(("enum", Shape::Enum(Box::new(keys.collect::<Result<_, _>>()?))));
        }
        for quantifier in [Quantifier::All, Quantifier::Any, Quantifier::One] {
            if let Some(branches) = self.read(quantifier.keyword(), "a list of schemas", Document::as_array) {
                parts.push((quantifier.keyword(), self.combination(quantifier, branches)?));
            }
        }
        parts.extend(self.schema("not").map(|inner| ("not", Shape::Not(inner))));
        if let Some(condition) = self.schema("if") {
            parts.push((
                "if",
                Shape::Conditional { condition, then: self.schema("then"), otherwise: self.schema("else") },
            ));
        }
        self.join(Quantifier::All, parts)
    }

    /// One shape out of several, each with a word for what it is.
    fn join(&mut self, quantifier: Quantifier, mut parts: Vec<(&str, Shape)>) -> Result<Shape, SchemaError> {
        if parts.len() <= 1 {
            return Ok(parts.pop().map_or(Shape::Anything, |(_, only)| only));
        }
        self.budget.spend(parts.len() * STEPS_PER_NODE)?;
        let branches = parts.into_iter().map(|(word, shape)| branch(self.graph.add(shape), word)).collect();
        Ok(Shape::Combination(Combination { quantifier, branches }))
    }

    fn combination(
        &mut self,
        quantifier: Quantifier,
        documents: &'a [Document],
    ) -> Result<Shape, SchemaError> {
        let mut branches = IndexMap::<ValueKey, Branch>::new();
        for document in documents {
            branches
                .entry(key_of(document, self.budget)?)
                .and_modify(|earlier| earlier.is_repeated = true)
                .or_insert_with_key(|key| branch(self.child(document), key.text()));
        }
        Ok(Shape::Combination(Combination { quantifier, branches: branches.into_values().collect() }))
    }

    fn reference(&mut self, keyword: &str) -> Result<Option<Shape>, SchemaError> {
        let Some(reference) = self.read(keyword, "a string", Document::as_str) else { return Ok(None) };
        let Some(target) = self.references.follow(reference, self.place, self.budget)? else {
            // Clients bring the schemas of the drafts along, so nobody registers those.
            if Draft::at(reference).is_none() {
                self.flaw(format_args!(
                    "'{}' is neither part of the schema nor one of its references",
                    excerpt(reference)
                ));
            }
            return Ok(Some(Shape::Unresolved(reference.to_owned())));
        };
        Ok(Some(Shape::Reference(self.id_of(target))))
    }

    fn add_types(&mut self, parts: &mut Vec<(&'a str, Shape)>) -> Result<(), SchemaError> {
        let names = self.read("type", "the name of a type or a list of them", |value| {
            value
                .as_str()
                .map(|name| vec![name])
                .or_else(|| value.as_strings())
                .filter(|names| !names.is_empty())
        });
        if let Some(names) = names {
            let distinct: IndexSet<_> = names.into_iter().collect();
            let typed =
                |name| Some((name, Shape::Typed { rules: self.type_rules(name)?, is_type_required: true }));
            let alternatives = distinct.into_iter().filter_map(typed).collect();
            parts.push(("type", self.join(Quantifier::Any, alternatives)?));
            return Ok(());
        }
        for (name, keywords) in KEYWORDS_OF_TYPES {
            if keywords.iter().any(|keyword| self.get(keyword).is_some()) {
                parts.extend(
                    self.type_rules(name)
                        .map(|rules| (name, Shape::Typed { rules, is_type_required: false })),
                );
            }
        }
        Ok(())
    }

    fn type_rules(&mut self, name: &str) -> Option<TypeRules> {
        Some(match name {
            "null" => TypeRules::Null,
            "boolean" => TypeRules::Boolean,
            "integer" | "number" => TypeRules::Number(Box::new(self.number_rules(name))),
            "string" => TypeRules::String(Box::new(self.string_rules())),
            "array" => TypeRules::Array(Box::new(self.array_rules())),
            "object" => TypeRules::Object(Box::new(self.object_rules())),
            _ => {
                self.flaw(format_args!("'{}' is not a JSON Schema type", excerpt(name)));
                return None;
            }
        })
    }

    fn number_rules(&mut self, type_name: &str) -> NumberRules {
        let [least, most] = ["minimum", "maximum"].map(|keyword| self.read(keyword, "a number", number));
        let mut exclusive = |keyword, inclusive: Option<Number>| match self.place.draft {
            Draft::V4 => self.read(keyword, "true or false", Document::as_bool)?.then_some(inclusive?),
            _ => self.read(keyword, "a number", number),
        };
        NumberRules {
            is_integer: type_name == "integer",
            inclusive: Limits { least, most },
            exclusive: Limits {
                least: exclusive("exclusiveMinimum", least),
                most: exclusive("exclusiveMaximum", most),
            },
            multiple_of: self.read("multipleOf", "a number above 0", |value| {
                number(value).filter(|divisor| *divisor > Number::default())
            }),
        }
    }

    fn check_pattern(&mut self, pattern: &str) {
        if !patterns::is_well_formed(pattern) {
            self.flaw(format_args!("'{}' is not a regular expression", excerpt(pattern)));
        }
    }

    fn string_rules(&mut self) -> StringRules {
        let pattern =
            self.read("pattern", "a string", Document::as_str).inspect(|pattern| self.check_pattern(pattern));
        StringRules { length: self.counts(["minLength", "maxLength"]), pattern: pattern.map(str::to_owned) }
    }

    fn array_rules(&mut self) -> ArrayRules {
        let (prefix, rest) = match self.get("items") {
            Some(Document::Array(_)) if self.place.draft < Draft::V2020 => ("items", "additionalItems"),
            _ => ("prefixItems", "items"),
        };
        let prefix = self.read(prefix, "a list of schemas", Document::as_array).unwrap_or_default();
        let contained = self.counts(["minContains", "maxContains"]);
        ArrayRules {
            prefix: prefix.iter().map(|document| self.child(document)).collect(),
            rest: self.schema(rest),
            unevaluated: self.schema("unevaluatedItems"),
            length: self.counts(["minItems", "maxItems"]),
            is_unique: self.read("uniqueItems", "true or false", Document::as_bool).unwrap_or(false),
            contains: self.schema("contains"),
            contained: Limits { least: contained.least.or(Some(1)), ..contained },
        }
    }

    fn object_rules(&mut self) -> ObjectRules {
        let mut rules = ObjectRules {
            properties: self.named_schemas("properties").into_iter().collect(),
            pattern_properties: self.named_schemas("patternProperties"),
            additional: self.schema("additionalProperties"),
            unevaluated: self.schema("unevaluatedProperties"),
            names: self.schema("propertyNames"),
            required: self.read("required", "a list of names", names).unwrap_or_default(),
            size: self.counts(["minProperties", "maxProperties"]),
            ..ObjectRules::default()
        };
        for (pattern, _) in &rules.pattern_properties {
            self.check_pattern(pattern);
        }
        for keyword in ["dependencies", "dependentRequired", "dependentSchemas"] {
            for (name, dependency) in
                self.read(keyword, "an object", Document::as_object).into_iter().flatten()
            {
                if let Some(needed) = names(dependency) {
                    rules.dependent_names.insert(name.clone(), needed);
                } else {
                    rules.dependent_schemas.insert(name.clone(), self.child(dependency));
                }
            }
        }
        rules
    }
}

/// A key is as short for a number of a million digits as for any other, and each level around that number reads it again.
fn key_of(document: &Document, budget: &mut Budget) -> Result<ValueKey, SchemaError> {
    budget.spend(long_number_steps(document))?;
    ValueKey::new(&document.to_value(), budget)
}

fn long_number_steps(document: &Document) -> usize {
    match document {
        Document::Number(text) => text.len() / BYTES_PER_STEP,
        Document::Array(items) => items.iter().map(long_number_steps).sum(),
        Document::Object(members) => members.values().map(long_number_steps).sum(),
        _ => 0,
    }
}

fn branch(node: NodeId, text: &str) -> Branch {
    Branch {
        node,
        fingerprint: BuildHasherDefault::<DefaultHasher>::new().hash_one(text),
        is_repeated: false,
    }
}

fn number(document: &Document) -> Option<Number> {
    document.as_number().as_ref().map(Number::from)
}

fn names(document: &Document) -> Option<IndexSet<String>> {
    Some(document.as_strings()?.into_iter().map(str::to_owned).collect())
}
