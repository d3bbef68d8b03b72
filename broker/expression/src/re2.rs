//! RE2's patterns. A pattern must match the whole text.

use regex::{Regex, RegexBuilder};

use crate::translate::{Dialect, translate};
use crate::{COMPILED_BYTES_MAX, check_length, reason};

/// Depth of groups within groups.
const NESTING_MAX: u32 = 64;

/// A pattern as RE2/J reads it. It matches in linear time and bounded memory.
#[derive(Debug, Clone)]
pub struct Re2(Regex);

impl Re2 {
    /// Compiles, or says what is wrong.
    pub fn new(pattern: &str) -> Result<Self, String> {
        check_length(pattern)?;
        let translated = translate(pattern, Dialect::Re2)?;
        let build = |pattern: &str| {
            RegexBuilder::new(pattern)
                .size_limit(COMPILED_BYTES_MAX)
                .dfa_size_limit(COMPILED_BYTES_MAX)
                .nest_limit(NESTING_MAX)
                .build()
                .map_err(|error| reason(&error))
        };
        // By itself first: `a)|(b` would be right only between the brackets that are put around it.
        build(&translated)?;
        build(&format!(r"\A(?:{translated})\z")).map(Self)
    }

    /// Whether the text as a whole matches.
    pub fn is_match(&self, text: &str) -> bool {
        self.0.is_match(text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn whole_texts_match() {
        let pattern = Re2::new(r"a-\d+|b").unwrap();
        assert!(["a-1", "a-22", "b"].iter().all(|text| pattern.is_match(text)));
        assert!(!["a-", "xa-1", "a-1x", "bb", "a-1\n"].iter().any(|text| pattern.is_match(text)));
    }

    #[test]
    fn nonsense_and_what_grows_without_bound_are_refused() {
        let long = "a".repeat(crate::PATTERN_BYTES_MAX + 1);
        let deep = format!("{}a{}", "(".repeat(100), ")".repeat(100));
        let folded = format!("(?i){}", r"\p{Any}".repeat(65));
        for pattern in
            ["*", "a(b", "a)|(b", r"(a)\1", "(?=a)", "((a{1000}){1000}){1000}", &long, &deep, &folded]
        {
            assert!(Re2::new(pattern).is_err(), "{pattern}");
        }
    }

    #[test]
    fn groups_take_no_room_in_the_engine() {
        let pattern = Re2::new(&format!("{}(?P<one>a|b)+(?<two>c)", "()".repeat(3_000))).unwrap();
        assert_eq!(pattern.0.captures_len(), 1, "only the match as a whole");
        assert!(pattern.is_match("abc") && !pattern.is_match("c"));
        assert!(Re2::new("(?P<one>a)(?P<one>b)").is_err());
    }
}
