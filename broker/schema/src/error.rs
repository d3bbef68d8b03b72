//! Why a schema or a value is refused.

/// Why a schema or a value is refused. Each text is meant for the person who sent it.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SchemaError {
    /// The text is no schema of its type.
    #[error("{0}")]
    Invalid(String),
    /// A value does not fit its schema.
    #[error("{0}")]
    Mismatch(String),
    /// The answer would take more work, memory or depth than is allowed.
    #[error("{0}")]
    TooComplex(String),
}

impl SchemaError {
    /// Says of a mismatch that it lies in this field or item, as in `/lines/0/price: expected int`.
    pub(crate) fn inside(self, segment: &str) -> Self {
        match self {
            Self::Mismatch(text) if text.len() < MAX_PATH_BYTES => {
                let separator = if text.starts_with('/') { "" } else { ": " };
                Self::Mismatch(format!("/{}{separator}{text}", excerpt(segment)))
            }
            other => other,
        }
    }
}

/// A path in a message stops growing at this length.
pub(crate) const MAX_PATH_BYTES: usize = 512;

/// The most characters of a stranger's text that a message repeats.
const MAX_EXCERPT_CHARACTERS: usize = 120;

/// The beginning of `text`, so that a message stays small whatever it quotes.
pub(crate) fn excerpt(text: &str) -> String {
    let mut characters = text.chars();
    let mut beginning: String = characters.by_ref().take(MAX_EXCERPT_CHARACTERS).collect();
    if characters.next().is_some() {
        beginning.push_str("...");
    }
    beginning
}
