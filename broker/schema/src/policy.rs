//! The choice between the two ways to compare JSON schemas.

/// How JSON schemas are compared. The other types have one set of rules.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Policy {
    /// An open object may have held anything under a name that its schema does not mention.
    #[default]
    Strict,
    /// Writers are trusted to write only what their schema mentions, and readers to skip the rest.
    Lenient,
}
