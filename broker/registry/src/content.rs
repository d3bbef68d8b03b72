//! Everything that tells one schema from another. Equal contents have one id in a context, under whatever subjects.

use std::sync::Arc;

use md5::{Digest, Md5};
use ottla_schema::SchemaType;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::contract::{Contract, Metadata, RuleSet};

/// Estimated bytes of memory for an entry of a map, without its texts.
pub(crate) const ENTRY_BYTES: usize = 256;

/// Another schema that a schema uses.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Reference {
    /// What the text calls it: a full name, an import path or a URL.
    pub(crate) name: String,
    pub(crate) subject: String,
    /// In a request, -1 means the latest.
    pub(crate) version: i32,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Content {
    pub(crate) schema_type: SchemaType,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) references: Vec<Reference>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) metadata: Option<Metadata>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) rule_set: Option<RuleSet>,
    #[serde(rename = "schema", serialize_with = "str::serialize")]
    pub(crate) text: Arc<str>,
}

impl Content {
    /// The same in every registry. Different contents can have the same guid, so it only helps to find them.
    pub(crate) fn guid(&self) -> Uuid {
        let mut hash = Md5::new();
        self.parts(|bytes| hash.update(bytes));
        Uuid::from_bytes(hash.finalize().into())
    }

    /// Estimated bytes of memory.
    pub(crate) fn weight(&self) -> usize {
        let mut weight = 2 * ENTRY_BYTES;
        self.parts(|bytes| weight += ENTRY_BYTES + bytes.len());
        weight
    }

    pub(crate) fn property(&self, name: &str) -> Option<&str> {
        self.metadata.as_ref()?.properties.get(name).map(String::as_str)
    }

    fn parts(&self, mut take: impl FnMut(&[u8])) {
        take(self.text.as_bytes());
        for reference in &self.references {
            take(reference.name.as_bytes());
            take(reference.subject.as_bytes());
            take(&reference.version.to_be_bytes());
        }
        if let Some(metadata) = &self.metadata {
            take(&[1]);
            metadata.texts(&mut |text| take(text.as_bytes()));
        }
        if let Some(rules) = &self.rule_set {
            take(&[1]);
            rules.texts(&mut |text| take(text.as_bytes()));
        }
    }
}
