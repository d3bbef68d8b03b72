//! The regular expressions of a schema, in the dialect of Java's serializers.
//!
//! A short pattern can compile to a megabyte, and the engine takes no budget. So a pattern is compiled
//! only when a text has to be matched, and both are paid in advance by an estimate of its size.

use std::collections::HashMap;
use std::ops::Range;
use std::str::Chars;
use std::sync::{Arc, Mutex, PoisonError};

use ottla_expression::Java;

use crate::error::excerpt;
use crate::{Budget, SchemaError};

/// A schema keeps compiled patterns that cost this much together, about a hundred usual ones. Others are
/// compiled and paid for at each use.
const MAX_KEPT_STEPS: usize = 1_000_000;

const STEPS_PER_COMPILATION: usize = 6_000;
const STEPS_PER_STATE: usize = 10;
/// The least that a match costs if the engine may have to go back and forth.
const STEPS_PER_BACKTRACKING_MATCH: usize = 20_000;

/// The states that a class like `[^a]` takes in UTF-8, and those of one like `\p{L}`.
const STATES_PER_CLASS: usize = 10;
const STATES_PER_UNICODE_CLASS: usize = 2_000;
/// A class that is repeated, as in `[\p{L} ]{1,50}`, is written out up to so many states. Above that, the engine counts in a loop.
const MAX_REPEATED_STATES: usize = 2_000;

#[derive(Debug, Default)]
pub(super) struct Patterns(Mutex<Kept>);

#[derive(Debug, Default)]
struct Kept {
    compiled: HashMap<String, Arc<(Java, Estimate)>>,
    steps: usize,
}

impl Patterns {
    /// Whether `pattern` matches somewhere in `text`.
    pub(super) fn is_found(
        &self,
        pattern: &str,
        text: &str,
        budget: &mut Budget,
    ) -> Result<bool, SchemaError> {
        let (engine, estimate) = &*self.compiled(pattern, budget)?;
        let visits = text.len().saturating_mul(estimate.size.positions);
        if estimate.backtracks {
            budget.spend(visits.saturating_mul(8).saturating_add(STEPS_PER_BACKTRACKING_MATCH))?;
        } else {
            budget.spend(2 + visits / 16)?;
        }
        engine.is_match(text).map_err(|_| {
            SchemaError::TooComplex(format!(
                "the pattern '{}' takes too long to match: simplify it",
                excerpt(pattern)
            ))
        })
    }

    fn compiled(&self, pattern: &str, budget: &mut Budget) -> Result<Arc<(Java, Estimate)>, SchemaError> {
        let kept = || self.0.lock().unwrap_or_else(PoisonError::into_inner);
        budget.spend_on_bytes(pattern.len())?;
        if let Some(compiled) = kept().compiled.get(pattern) {
            return Ok(Arc::clone(compiled));
        }
        let unusable = |reason: &str| {
            SchemaError::Invalid(format!("cannot use the pattern '{}': {reason}", excerpt(pattern)))
        };
        let estimate = Estimate::of(pattern).ok_or_else(|| unusable("it is not a regular expression"))?;
        let steps =
            estimate.size.states.saturating_mul(STEPS_PER_STATE).saturating_add(STEPS_PER_COMPILATION);
        budget.spend(steps)?;
        let engine = Java::new(&format!("(?s:.*?)(?:{})(?s:.*)", estimate.with_loops(pattern)))
            .map_err(|reason| unusable(&reason))?;
        let compiled = Arc::new((engine, estimate));
        let mut kept = kept();
        if steps <= MAX_KEPT_STEPS - kept.steps
            && kept.compiled.insert(pattern.to_owned(), Arc::clone(&compiled)).is_none()
        {
            kept.steps += steps;
        }
        Ok(compiled)
    }
}

/// Whether brackets, escapes and repetitions are complete. A new schema is held to no more than this,
/// since it is the clients' engines that usually run its patterns.
pub(super) fn is_well_formed(pattern: &str) -> bool {
    Estimate::of(pattern).is_some()
}

/// The size of a pattern with its counted repetitions written out.
#[derive(Debug, Clone, Copy, Default)]
struct Size {
    /// Characters and classes. A match may visit each of them for each byte.
    positions: usize,
    states: usize,
}

impl Size {
    fn single(states: usize) -> Self {
        Self { positions: 1, states }
    }

    fn grow(&mut self, by: Self, times: usize) {
        self.positions = self.positions.saturating_add(by.positions.saturating_mul(times));
        self.states = self.states.saturating_add(by.states.saturating_mul(times));
    }
}

#[derive(Debug)]
struct Estimate {
    size: Size,
    backtracks: bool,
    /// Where the classes are that the engine must repeat in a loop.
    loops: Vec<Range<usize>>,
}

impl Estimate {
    fn of(pattern: &str) -> Option<Self> {
        let mut backtracks = ["(?=", "(?!", "(?<=", "(?<!", "(?>", "*+", "++", "?+", "}+"]
            .iter()
            .any(|sign| pattern.contains(sign));
        let (mut size, mut last, mut outer) = (Size::single(1), None::<Size>, Vec::new());
        let mut characters = pattern.chars();
        let (mut loops, mut last_class) = (Vec::new(), None);
        while let Some(character) = characters.next() {
            let start = pattern.len() - characters.as_str().len() - character.len_utf8();
            let class_before = last_class.take();
            let piece = match character {
                '(' => {
                    outer.push(std::mem::replace(&mut size, Size::single(1)));
                    last = None;
                    continue;
                }
                ')' => std::mem::replace(&mut size, outer.pop()?),
                '*' | '+' if last.is_none() => return None,
                '{' => {
                    let (repeated, (least, most)) =
                        (last.unwrap_or_default(), repetitions(characters.as_str()));
                    match class_before
                        .filter(|_| most > 1 && repeated.states.saturating_mul(most) > MAX_REPEATED_STATES)
                    {
                        // The engine limits how often it goes back, and with that all rounds but the first `least`.
                        Some(class) => {
                            loops.push(class);
                            size.positions = size.positions.saturating_add(least);
                        }
                        None => size.grow(repeated, most),
                    }
                    Size::single(1)
                }
                '[' => Size::single(class_states(&mut characters)?),
                '.' => Size::single(STATES_PER_CLASS),
                '\\' => {
                    backtracks |= characters.as_str().starts_with(|next| matches!(next, '1'..='9' | 'k'));
                    escape_size(&mut characters)?
                }
                _ => Size::single(1),
            };
            size.grow(piece, 1);
            last = Some(piece);
            let end = pattern.len() - characters.as_str().len();
            last_class = is_class(&pattern[start..end]).then_some(start..end);
        }
        outer.is_empty().then_some(Self { size, backtracks: backtracks || !loops.is_empty(), loops })
    }

    /// Puts each class of a loop into an atomic group. That matches the same character, but the engine cannot write it out.
    fn with_loops(&self, pattern: &str) -> String {
        let (mut changed, mut done) = (String::new(), 0);
        for class in &self.loops {
            changed.extend([&pattern[done..class.start], "(?>", &pattern[class.clone()], ")"]);
            done = class.end;
        }
        changed + &pattern[done..]
    }
}

/// Whether a piece of a pattern stands for one character out of many.
fn is_class(piece: &str) -> bool {
    piece.starts_with(['.', '['])
        || piece
            .strip_prefix('\\')
            .is_some_and(|rest| rest.starts_with(['d', 'D', 's', 'S', 'w', 'W', 'p', 'P']))
}

/// The smaller and the larger count of the `2,5}` that `rest` begins with.
fn repetitions(rest: &str) -> (usize, usize) {
    let counts = rest.split(|character| !matches!(character, '0'..='9' | ',')).next().unwrap_or_default();
    let counts = || counts.split(',').filter_map(|count| count.parse().ok());
    (counts().min().unwrap_or(0), counts().max().unwrap_or(0))
}

/// Reads what follows a backslash.
fn escape_size(characters: &mut Chars) -> Option<Size> {
    let escaped = characters.next()?;
    if escaped == 'Q' {
        let (quoted, rest) = characters.as_str().split_once("\\E").unwrap_or((characters.as_str(), ""));
        *characters = rest.chars();
        return Some(Size { positions: quoted.len(), states: quoted.len() });
    }
    if matches!(escaped, 'p' | 'P' | 'x') && characters.next()? == '{' {
        characters.find(|character| *character == '}')?;
    }
    Some(Size::single(if matches!(escaped, 'p' | 'P') { STATES_PER_UNICODE_CLASS } else { STATES_PER_CLASS }))
}

/// Reads what follows an opening square bracket.
fn class_states(characters: &mut Chars) -> Option<usize> {
    // A closing bracket in the first place is a member of the class.
    if let Some(rest) = ["]", "^]"].iter().find_map(|start| characters.as_str().strip_prefix(start)) {
        *characters = rest.chars();
    }
    let (mut states, mut open) = (STATES_PER_CLASS, 1_usize);
    while open > 0 {
        match characters.next()? {
            '[' => open += 1,
            ']' => open -= 1,
            '\\' => states += escape_size(characters)?.states,
            member => states += member.len_utf8() - 1,
        }
    }
    Some(states)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_found(pattern: &str, text: &str) -> Result<bool, SchemaError> {
        Patterns::default().is_found(pattern, text, &mut Budget::default())
    }

    #[test]
    fn a_pattern_matches_anywhere_unless_it_is_anchored() {
        for (pattern, matching, other) in [
            (r"\d{2}|x", "a\n12b", "a1b"),
            ("^a[(]$", "a(", "ba("),
            ("^(?!tmp)", "a-tmp", "tmp-a"),
            (r"^\p{Lu}", "Ä", "ä"),
        ] {
            assert_eq!(
                (is_found(pattern, matching), is_found(pattern, other)),
                (Ok(true), Ok(false)),
                "{pattern}"
            );
        }
    }

    #[test]
    fn a_class_can_be_repeated_thousands_of_times() {
        for (class, most) in
            [(r"[\p{L} ]", 50), ("[^<>]", 1_000), (r"\S", 1_024), (".", 65_535), (r"\pL", 128)]
        {
            let pattern = format!("^é{class}{{2,{most}}}$");
            let found =
                [1, 2, most.min(2_000)].map(|length| is_found(&pattern, &format!("é{}", "ä".repeat(length))));
            assert_eq!(found, [Ok(false), Ok(true), Ok(true)], "{pattern}");
        }
        assert_eq!(is_found(r"^\p{L}{1,50}$", &"a".repeat(51)), Ok(false));
        assert_eq!(is_found(r"^\p{L}{1,50}b$", "aab"), Ok(true), "the loop gives characters back");
    }

    #[test]
    fn incomplete_patterns_are_noticed_without_compiling() {
        for pattern in ["(", "a)(b", "[a", "a\\", "*a", r"\p{L"] {
            assert!(!is_well_formed(pattern), "{pattern}");
        }
        for pattern in ["", "[])]", r"\Q(\E", "[a[b]]+", "^.{1,65535}$"] {
            assert!(is_well_formed(pattern), "{pattern}");
        }
    }

    #[test]
    fn costly_patterns_and_matches_are_given_up() {
        for (pattern, length) in [
            ("((a{999}){999}){999}", 1),
            (&r"(?=\p{L}{20})".repeat(400), 1),
            ("a[ab]{999}c", 1 << 20),
            (r"(a|a)*\1b", 100),
        ] {
            assert!(
                matches!(is_found(pattern, &"a".repeat(length)), Err(SchemaError::TooComplex(_))),
                "{pattern}"
            );
        }
    }

    #[test]
    fn compiled_patterns_are_kept_up_to_a_limit() {
        let patterns = Patterns::default();
        let count = MAX_KEPT_STEPS / STEPS_PER_COMPILATION;
        for number in 0..=count {
            patterns.is_found(&number.to_string(), "", &mut Budget::default()).unwrap();
        }
        assert_eq!(patterns.is_found("0", "0", &mut Budget::new(10)), Ok(true));
        assert!(patterns.is_found(&count.to_string(), "0", &mut Budget::new(10)).is_err());
    }
}
