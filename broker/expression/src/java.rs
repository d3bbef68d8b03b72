//! Java's patterns: look-around, back-references and possessive quantifiers, with a limit on the cost.

use fancy_regex::{Expr, Regex, RegexBuilder};

use crate::translate::{Dialect, translate};
use crate::{COMPILED_BYTES_MAX, Cost, Work, check_length, reason};

/// Steps back that one match may take. Patterns that do not need them are matched in linear time.
const BACKTRACKS_MAX: usize = 100_000;
/// Rounds of a repetition that read no character, as in `((?=a)){9}`. They need no step back, so nothing else would end them.
const IDLE_ROUNDS_MAX: usize = 1_000;

/// A match that was given up: the pattern goes back and forth over the text too often. Whether it matches is not known.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TooCostly;

/// A pattern as `java.util.regex` reads it.
#[derive(Debug, Clone)]
pub struct Java {
    whole: Regex,
    pub(crate) part: Regex,
    tree: Expr,
}

impl Java {
    /// Compiles, or says what is wrong.
    pub fn new(pattern: &str) -> Result<Self, String> {
        Self::with_limits(pattern, BACKTRACKS_MAX, COMPILED_BYTES_MAX)
    }

    /// The same with other limits: on the steps back of a match, and on what each automaton caches for a thread.
    pub fn with_limits(pattern: &str, backtracks_max: usize, cache_bytes_max: usize) -> Result<Self, String> {
        let (translated, tree) = read(pattern)?;
        let cost = Cost::of(&tree);
        if cost.idle_rounds > IDLE_ROUNDS_MAX && cost.hard_parts() > 0 {
            return Err(format!("it repeats a part that can be empty more than {IDLE_ROUNDS_MAX} times"));
        }
        let build = |pattern: &str| {
            RegexBuilder::new(pattern)
                .backtrack_limit(backtracks_max)
                .delegate_size_limit(COMPILED_BYTES_MAX)
                .delegate_dfa_size_limit(cache_bytes_max)
                .build()
                .map_err(|error| reason(&error))
        };
        // By itself first: `a)|(b` would be right only between the brackets that are put around it.
        let part = build(&translated)?;
        Ok(Self { whole: build(&format!(r"\A(?:{translated})\z"))?, part, tree })
    }

    /// What it would take to compile and match a pattern. Finding that out takes linear time.
    pub fn cost(pattern: &str) -> Result<Cost, String> {
        read(pattern).map(|(_, tree)| Cost::of(&tree))
    }

    /// What a match can take if the engine goes back and forth.
    pub fn work(&self, text_bytes: usize) -> Work {
        Work::of(&self.tree, text_bytes.saturating_add(1))
    }

    /// Whether the text as a whole matches.
    pub fn is_match(&self, text: &str) -> Result<bool, TooCostly> {
        self.whole.is_match(text).map_err(|_| TooCostly)
    }

    /// Groups that capture.
    pub(crate) fn groups(&self) -> usize {
        self.part.captures_len().saturating_sub(1)
    }
}

/// The pattern for the engine, and its tree.
fn read(pattern: &str) -> Result<(String, Expr), String> {
    check_length(pattern)?;
    let translated = translate(pattern, Dialect::Java)?;
    let tree = Expr::parse_tree(&translated).map_err(|error| reason(&error))?.expr;
    Ok((translated, tree))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_costs_too_much_is_given_up() {
        let pattern = Java::new(r"(?=a)(a|a)*\1b").unwrap();
        assert_eq!(pattern.is_match("aab"), Ok(true));
        assert_eq!(pattern.is_match(&"a".repeat(200)), Err(TooCostly));
    }

    #[test]
    fn repetitions_that_read_nothing_are_limited() {
        for pattern in [
            r"((?=a))\Q\E{1000000000000000}",
            "((?=a)){1000000000000000,}",
            "(?>(?>((?=a)|b){0,999}){0,999}){0,999}",
            r"((\Z){999}){999}",
        ] {
            assert!(Java::new(pattern).is_err_and(|why| why.contains("can be empty")), "{pattern}");
        }
        for pattern in ["((?!ab).){1,5000}", r"(?=a)(\d*,?){20}", "(a?){2000}"] {
            assert!(Java::new(pattern).is_ok(), "{pattern}");
        }
    }
}
