//! Fetches everything that a schema refers to, directly or not.

use std::collections::HashSet;

use ottla_schema::Import;

use super::Registry;
use super::shapes::{Definition, Reference};
use crate::failure::Failure;

enum Step {
    Fetch(Reference),
    /// Everything that it refers to has been fetched.
    Keep(Import),
}

impl Registry {
    /// What a schema of this subject needs to be parsed: dependencies first, each name once. That also ends circles.
    pub(crate) async fn imports(
        &self,
        subject: &str,
        definition: &Definition,
    ) -> Result<Vec<Import>, Failure> {
        let steps_of = |referrer: &str, definition: &Definition| -> Vec<Step> {
            let step = |one: &Reference| {
                Step::Fetch(Reference { subject: one.subject_from(referrer), ..one.clone() })
            };
            definition.references.iter().rev().map(step).collect()
        };
        let mut stack = steps_of(subject, definition);
        let (mut imports, mut names) = (Vec::new(), HashSet::new());
        while let Some(step) = stack.pop() {
            match step {
                Step::Keep(import) => imports.push(import),
                Step::Fetch(Reference { name, subject, version }) => {
                    if names.insert(name.clone()) {
                        let found = self.any_version(&subject, version).await?.definition;
                        stack.push(Step::Keep(Import { name, text: found.schema.as_str().into() }));
                        stack.extend(steps_of(&subject, &found));
                    }
                }
            }
        }
        Ok(imports)
    }
}
