//! What keeps a hostile schema or value from taking the stack, the memory or the processor.

use crate::{Budget, SchemaError};

/// How deep declarations and the values of their options nest. `protoc` stops at 32 messages.
pub(super) const MAX_NESTING: usize = 40;

/// The most declarations, imports, ranges and values of options in a file and its imports together.
pub(super) const MAX_ELEMENTS: usize = 50_000;

/// The longest name, with its package and the messages around it.
pub(super) const MAX_NAME_BYTES: usize = 512;

/// The most bytes that the full names of all types take together, counted for each use. A short text in a
/// long package would otherwise have a normal form and a descriptor of fifty times its size.
pub(super) const MAX_TOTAL_NAME_BYTES: usize = 4 << 20;

/// How deep the messages of a value nest. Each takes up to two of the 128 levels that JSON parsers allow.
pub(super) const MAX_VALUE_DEPTH: usize = 60;

/// The most problems that a comparison lists.
pub(super) const MAX_PROBLEMS: usize = 100;

/// Reading and linking one element, and its memory.
const STEPS_PER_ELEMENT: usize = 12;

/// Counts towards [`MAX_ELEMENTS`] and [`MAX_TOTAL_NAME_BYTES`].
#[derive(Debug, Default)]
pub(super) struct ElementCount {
    elements: usize,
    name_bytes: usize,
}

impl ElementCount {
    /// Counts the elements of `work` and pays for them, even if it fails. The limits bound what it can do before that.
    pub(super) fn paid<Done>(
        budget: &mut Budget,
        work: impl FnOnce(&mut Self, &mut Budget) -> Result<Done, SchemaError>,
    ) -> Result<Done, SchemaError> {
        let mut count = Self::default();
        let outcome = work(&mut count, budget);
        let payment =
            budget.spend(count.elements * STEPS_PER_ELEMENT).and(budget.spend_on_bytes(count.name_bytes));
        outcome.and_then(|done| payment.map(|()| done))
    }

    /// Admits one more element, which lies `depth` levels deep.
    pub(super) fn admit(&mut self, depth: usize) -> Result<(), SchemaError> {
        self.elements += 1;
        if self.elements > MAX_ELEMENTS {
            return Err(SchemaError::TooComplex(format!(
                "the schema and its imports have more than {MAX_ELEMENTS} declarations and options: split it"
            )));
        }
        check_depth(depth, MAX_NESTING)
    }

    /// Admits one more use of a full name.
    pub(super) fn admit_name(&mut self, name: &str) -> Result<(), SchemaError> {
        self.name_bytes += name.len();
        if self.name_bytes > MAX_TOTAL_NAME_BYTES {
            return Err(SchemaError::TooComplex(format!(
                "the full names of the types take more than {MAX_TOTAL_NAME_BYTES} bytes: shorten them"
            )));
        }
        Ok(())
    }
}

pub(super) fn check_depth(depth: usize, depth_max: usize) -> Result<(), SchemaError> {
    if depth > depth_max {
        return Err(SchemaError::TooComplex(format!("nesting exceeds {depth_max} levels: reduce it")));
    }
    Ok(())
}

pub(super) fn check_name_length(bytes: usize) -> Result<(), SchemaError> {
    if bytes > MAX_NAME_BYTES {
        return Err(SchemaError::TooComplex(format!(
            "a name is longer than {MAX_NAME_BYTES} bytes: shorten it"
        )));
    }
    Ok(())
}
