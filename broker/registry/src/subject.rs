//! Names of subjects. `:.dev:orders` is the subject `orders` in the context `.dev`; subjects of the default context have no prefix.
//!
//! Settings belong to a *scope*: a subject, a context (`:.dev:`), or the whole registry (the empty name).

use crate::{Reason, Refusal};

pub(crate) const DEFAULT_CONTEXT: &str = ".";
/// The scope of settings for the whole registry.
pub(crate) const GLOBAL: &str = "";
/// Newer registries keep settings for all contexts in this scope.
const ALL_CONTEXTS: &str = ":.__GLOBAL:";
/// Bytes of a new subject's name, with its context.
pub(crate) const NAME_BYTES_MAX: usize = 1_024;

/// The context and the rest of a name.
pub(crate) fn split(subject: &str) -> (&str, &str) {
    match subject.strip_prefix(':').filter(|rest| rest.starts_with('.')) {
        Some(rest) => rest.split_once(':').unwrap_or((rest, "")),
        None => (DEFAULT_CONTEXT, subject),
    }
}

pub(crate) fn context_of(subject: &str) -> &str {
    split(subject).0
}

/// The one spelling of a subject. It belongs to `context` unless it names its own.
pub(crate) fn qualified(context: &str, subject: &str) -> String {
    let (context, name) = if subject.starts_with(":.") { split(subject) } else { (context, subject) };
    // Without its prefix, `:.::.a:b` would move to another context.
    if context == DEFAULT_CONTEXT && !name.starts_with(":.") {
        name.to_owned()
    } else {
        format!(":{context}:{name}")
    }
}

/// A context as a path names it: with or without its dot and colons.
pub(crate) fn context_name(given: &str) -> Result<String, Refusal> {
    let name = given.trim_matches(':');
    if name.contains(':') {
        return Err(Reason::BadRequest.because("A context name cannot contain a colon"));
    }
    Ok(format!(".{}", name.strip_prefix('.').unwrap_or(name)))
}

/// The scopes whose settings count for a scope, beginning with itself.
pub(crate) fn scopes(scope: &str) -> [String; 4] {
    [scope.to_owned(), qualified(context_of(scope), ""), GLOBAL.to_owned(), ALL_CONTEXTS.to_owned()]
}

/// Whether something new may be stored under this name.
pub(crate) fn check_name(scope: &str) -> Result<(), Refusal> {
    let problem = if scope.len() > NAME_BYTES_MAX {
        format!("is longer than {NAME_BYTES_MAX} bytes")
    } else if scope.contains(char::is_control) {
        "contains a control character".to_owned()
    } else if matches!(split(scope).1, "__GLOBAL" | "__EMPTY") {
        "is reserved".to_owned()
    } else {
        return Ok(());
    };
    Err(Reason::InvalidSubject.because(format!("The subject name {problem}")))
}
