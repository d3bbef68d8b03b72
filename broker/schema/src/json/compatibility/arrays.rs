//! Arrays: a schema for each of the first items, and one for the rest.

use super::{Judge, Outcome, Rest};
use crate::json::model::ArrayRules;

impl Judge<'_, '_> {
    pub(super) fn arrays(&mut self, read: &ArrayRules, written: &ArrayRules) -> Outcome {
        self.limits(read.length, written.length, ["minItems", "maxItems"]);
        if read.is_unique && !written.is_unique {
            self.problem(
                "UNIQUE_ITEMS_ADDED",
                &["uniqueItems"],
                "only the reader requires all items to be unique",
            );
        }
        let read_rest = Rest::of(self.readers, read.rest.or(read.unevaluated));
        let written_rest = Rest::of(self.writers, written.rest.or(written.unevaluated));
        for position in 0..read.prefix.len().max(written.prefix.len()) {
            self.comparison.budget.spend(1)?;
            let path = ["items", &position.to_string()];
            let (reader, writer) =
                (read.prefix.get(position).copied(), written.prefix.get(position).copied());
            match ((reader, read_rest), (writer, written_rest)) {
                ((Some(reader), _), (Some(writer), _)) => self.require(reader, writer, &path)?,
                ((Some(reader), _), (None, Rest::PartlyOpen(writer))) => {
                    self.require_covered(
                        reader,
                        writer,
                        "ITEM_ADDED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL",
                        &path,
                    )?;
                }
                ((None, Rest::PartlyOpen(reader)), (Some(writer), _)) => {
                    self.require_covered(
                        reader,
                        writer,
                        "ITEM_REMOVED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL",
                        &path,
                    )?;
                }
                (_, (None, Rest::Open)) if Rest::of(self.readers, reader) != Rest::Open => {
                    self.problem(
                        "ITEM_ADDED_TO_OPEN_CONTENT_MODEL",
                        &path,
                        "only the reader restricts this item",
                    );
                }
                ((None, Rest::Closed), _) if Rest::of(self.writers, writer) != Rest::Closed => {
                    self.problem(
                        "ITEM_REMOVED_FROM_CLOSED_CONTENT_MODEL",
                        &path,
                        "only the writer allows this item",
                    );
                }
                _ => {}
            }
        }
        let (path, narrowed) = if read.prefix.is_empty() {
            (["items"], "SCHEMA_ADDED")
        } else {
            (["additionalItems"], "ADDITIONAL_ITEMS_NARROWED")
        };
        match (read_rest, written_rest) {
            (Rest::Open, _) | (_, Rest::Closed) => {}
            (Rest::PartlyOpen(reader), Rest::PartlyOpen(writer)) => self.require(reader, writer, &path)?,
            (Rest::PartlyOpen(_), Rest::Open) => {
                self.problem(narrowed, &path, "only the reader restricts these items");
            }
            (Rest::Closed, _) => {
                self.problem("ADDITIONAL_ITEMS_REMOVED", &path, "only the writer allows additional items");
            }
        }
        Ok(())
    }
}
