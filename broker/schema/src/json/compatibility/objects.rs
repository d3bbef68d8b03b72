//! Objects. Whether a property may come or go depends on what the side without it says of the rest.

use super::{Judge, Outcome, Rest};
use crate::json::model::{Graph, NodeId, ObjectRules};
use crate::{Policy, SchemaError};

impl Judge<'_, '_> {
    pub(super) fn objects(&mut self, read: &ObjectRules, written: &ObjectRules) -> Outcome {
        self.limits(read.size, written.size, ["minProperties", "maxProperties"]);
        for (name, &reader) in &read.properties {
            self.pay_for(name)?;
            let Some(&writer) = written.properties.get(name) else {
                self.only_read(name, reader, read, written)?;
                continue;
            };
            self.require(reader, writer, &["properties", name])?;
            if read.required.contains(name)
                && !written.required.contains(name)
                && !self.readers[reader].has_default
            {
                self.problem("REQUIRED_ATTRIBUTE_ADDED", &["required", name], NEEDS_DEFAULT);
            }
        }
        for (name, &writer) in &written.properties {
            self.pay_for(name)?;
            if !read.properties.contains_key(name) {
                self.only_written(name, writer, read)?;
            }
        }
        self.dependencies(read, written)?;
        self.further_properties(read, written)
    }

    /// What `rules` allow under a name that they do not list.
    fn rest_for(&mut self, name: &str, graph: &Graph, rules: &ObjectRules) -> Result<Rest, SchemaError> {
        for (pattern, schema) in &rules.pattern_properties {
            if graph.patterns.is_found(pattern, name, self.comparison.budget)? {
                return Ok(Rest::PartlyOpen(*schema));
            }
        }
        // An object with patterns never counts as open, though a name that none matches may hold anything.
        Ok(match rest(graph, rules) {
            Rest::Open if !rules.pattern_properties.is_empty() => Rest::Closed,
            rest => rest,
        })
    }

    fn only_read(
        &mut self,
        name: &str,
        reader: NodeId,
        read: &ObjectRules,
        written: &ObjectRules,
    ) -> Outcome {
        let path = ["properties", name];
        let is_required = read.required.contains(name);
        let needs_default = is_required && !self.readers[reader].has_default;
        let rest = self.rest_for(name, self.writers, written)?;
        if let Rest::PartlyOpen(writer) = rest {
            self.require_covered(
                reader,
                writer,
                "PROPERTY_ADDED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL",
                &path,
            )?;
        }
        let (code, description) = match rest {
            Rest::Open if Rest::of(self.readers, Some(reader)) == Rest::Open => return Ok(()),
            Rest::Open if needs_default => ("REQUIRED_PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL", NEEDS_DEFAULT),
            Rest::Open if self.policy == Policy::Lenient => return Ok(()),
            Rest::Open if is_required => {
                ("REQUIRED_PROPERTY_WITH_DEFAULT_ADDED_TO_OPEN_CONTENT_MODEL", WRITER_IS_OPEN)
            }
            Rest::Open => ("OPTIONAL_PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL", WRITER_IS_OPEN),
            _ if needs_default => ("REQUIRED_PROPERTY_ADDED_TO_UNOPEN_CONTENT_MODEL", NEEDS_DEFAULT),
            _ => return Ok(()),
        };
        self.problem(code, &path, description);
        Ok(())
    }

    fn only_written(&mut self, name: &str, writer: NodeId, read: &ObjectRules) -> Outcome {
        let path = ["properties", name];
        match self.rest_for(name, self.readers, read)? {
            Rest::PartlyOpen(reader) => {
                self.require_covered(
                    reader,
                    writer,
                    "PROPERTY_REMOVED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL",
                    &path,
                )?;
            }
            Rest::Closed
                if self.policy == Policy::Strict && Rest::of(self.writers, Some(writer)) != Rest::Closed =>
            {
                self.problem(
                    "PROPERTY_REMOVED_FROM_CLOSED_CONTENT_MODEL",
                    &path,
                    "only the writer allows this property",
                );
            }
            _ => {}
        }
        Ok(())
    }

    fn further_properties(&mut self, read: &ObjectRules, written: &ObjectRules) -> Outcome {
        let path = ["additionalProperties"];
        match (rest(self.readers, read), rest(self.writers, written)) {
            (Rest::Open, _) | (_, Rest::Closed) => {}
            (Rest::PartlyOpen(reader), Rest::PartlyOpen(writer)) => self.require(reader, writer, &path)?,
            _ if self.policy == Policy::Lenient => {}
            (Rest::PartlyOpen(_), Rest::Open) => {
                self.problem(
                    "ADDITIONAL_PROPERTIES_NARROWED",
                    &path,
                    "only the reader restricts additional properties",
                );
            }
            (Rest::Closed, _) => {
                self.problem(
                    "ADDITIONAL_PROPERTIES_REMOVED",
                    &path,
                    "only the writer allows additional properties",
                );
            }
        }
        Ok(())
    }

    fn dependencies(&mut self, read: &ObjectRules, written: &ObjectRules) -> Outcome {
        const DEMANDS_MORE: &str = "the reader is stricter than the writer about objects with this property";
        for (name, needed) in &read.dependent_names {
            needed.iter().chain([name]).try_for_each(|name| self.pay_for(name))?;
            let code = match written.dependent_names.get(name) {
                Some(given) if needed.is_subset(given) => continue,
                Some(given) if needed.intersection(given).count() == given.len() => {
                    "DEPENDENCY_ARRAY_EXTENDED"
                }
                Some(_) => "DEPENDENCY_ARRAY_CHANGED",
                None => "DEPENDENCY_ARRAY_ADDED",
            };
            self.problem(code, &["dependencies", name], DEMANDS_MORE);
        }
        for (name, &reader) in &read.dependent_schemas {
            self.pay_for(name)?;
            match written.dependent_schemas.get(name) {
                Some(&writer) => self.require(reader, writer, &["dependencies", name])?,
                None => self.problem("DEPENDENCY_SCHEMA_ADDED", &["dependencies", name], DEMANDS_MORE),
            }
        }
        Ok(())
    }
}

const NEEDS_DEFAULT: &str = "only the reader requires this property, and it has no default";
const WRITER_IS_OPEN: &str = "only the reader lists this property, and the writer's open object allows any value \
    for it: use \"additionalProperties\": false from the first version on, or the LENIENT compatibility policy";

fn rest(graph: &Graph, rules: &ObjectRules) -> Rest {
    Rest::of(graph, rules.additional.or(rules.unevaluated))
}
