//! The parameters of a request. Unknown ones are ignored.

use crate::{Reason, Refusal};

/// Parameters of one request.
const PARAMETERS_MAX: usize = 64;

#[derive(Debug, Clone)]
pub(crate) struct Query(Vec<(String, String)>);

impl Query {
    pub(crate) fn parse(text: &str) -> Result<Self, Refusal> {
        let parameters: Vec<_> = form_urlencoded::parse(text.as_bytes()).into_owned().collect();
        if parameters.len() > PARAMETERS_MAX {
            return Err(
                Reason::BadRequest.because(format!("The URL has more than {PARAMETERS_MAX} parameters"))
            );
        }
        Ok(Self(parameters))
    }

    pub(crate) fn all(&self, name: &'static str) -> impl Iterator<Item = &str> {
        self.0.iter().filter(move |(key, _)| key == name).map(|(_, value)| value.as_str())
    }

    /// An empty value counts as none.
    pub(crate) fn text(&self, name: &'static str) -> Option<&str> {
        self.all(name).find(|value| !value.is_empty())
    }

    /// Python's client writes `True`.
    pub(crate) fn is(&self, name: &'static str) -> bool {
        self.text(name).is_some_and(|value| value.eq_ignore_ascii_case("true"))
    }

    /// The part of a list that `offset` and `limit` ask for.
    pub(crate) fn page<T>(&self, items: impl Iterator<Item = T>) -> impl Iterator<Item = T> {
        let number = |name| self.text(name).and_then(|value| value.parse::<usize>().ok());
        let limit = number("limit").filter(|limit| *limit > 0);
        items.skip(number("offset").unwrap_or(0)).take(limit.unwrap_or(usize::MAX))
    }

    /// Whether a list shows something that is soft-deleted, or something that is not.
    pub(crate) fn lists(&self, is_deleted: bool) -> bool {
        if self.is("deletedOnly") {
            is_deleted
        } else {
            !is_deleted || self.is("deleted") || self.is("deletedAsNegative")
        }
    }
}
