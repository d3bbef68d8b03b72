//! The regular expressions of a schema, in the dialect of Java's serializers.
//!
//! A short pattern can compile to a megabyte, and the engine takes no budget. So a pattern is compiled
//! only when a text has to be matched, and both are paid in advance by an estimate of its size.

use std::collections::HashMap;
use std::ops::Range;
use std::str::Chars;
use std::sync::{Arc, Mutex, PoisonError};

use ottla_expression::{Cost, Java, STATES_PER_CLASS, STATES_PER_UNICODE_CLASS};

use crate::budget::BYTES_PER_STEP;
use crate::error::excerpt;
use crate::{Budget, SchemaError};

/// A schema keeps compiled patterns that cost this much together, about a hundred usual ones. Others are
/// compiled and paid for at each use.
const MAX_KEPT_STEPS: usize = 1_000_000;
/// An engine that several threads use keeps up to so many more caches, each with room for every group in every state.
const FURTHER_CACHES_MAX: usize = 8;

const STEPS_PER_COMPILATION: usize = 6_000;
const STEPS_PER_STATE: usize = 10;
/// A look-around or the like divides a pattern, and the engine compiles each piece by itself.
const STEPS_PER_BACKTRACKING_PART: usize = 1_000;
/// To ignore case in a class of all characters takes 16 ms.
const FOLDED_CHARACTERS_PER_STEP: usize = 3;
/// The least that a match costs if the engine may have to go back and forth.
const STEPS_PER_BACKTRACKING_MATCH: usize = 20_000;
/// The engine does not tell how often it went back. So a match is tried with each of these limits, and pays for the worst case of each.
const BACKTRACK_LIMITS: [usize; 6] = [32, 200, 1_000, 5_000, 25_000, 100_000];
/// A visit to a part of a pattern takes 5 to 50 ns.
const VISITS_PER_STEP: usize = 4;

/// What an automaton caches for each thread. It is small, so that the price of compiling covers it.
const CACHE_BYTES_MAX: usize = 16 << 10;
/// A match may leave this part of a pattern's weight in a kept engine, for each thread. A larger match gets an engine of its own.
const LEFT_BEHIND_DIVISOR: usize = 4;
/// An automaton can mark each state at each byte with a bit.
const BITS_PER_STEP: usize = 8 * BYTES_PER_STEP;

/// A class that is repeated, as in `[\p{L} ]{1,50}`, is written out up to so many states. Above that, the engine counts in a loop.
const MAX_REPEATED_STATES: usize = 2_000;

/// Positions of the `.*?` and `.*` that we put around a pattern. They add next to nothing to a match.
const POSITIONS_AROUND: usize = 2;

#[derive(Debug, Default)]
pub(super) struct Patterns(Mutex<Kept>);

#[derive(Debug, Default)]
struct Kept {
    compiled: HashMap<String, Arc<Compiled>>,
    steps: usize,
    /// What their further caches weigh. This does not decide whether a pattern is kept: compiling it for each value costs far more.
    caches_steps: usize,
}

#[derive(Debug)]
struct Compiled {
    engine: Java,
    cost: Cost,
    /// What it weighs.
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
        let kept = self.compiled(pattern, budget)?;
        let Compiled { engine, cost, steps } = &*kept;
        budget.spend(steps_to_match(cost, text.len()))?;
        if cost.hard_parts() == 0
            && let Ok(is_found) = engine.is_match(text)
        {
            return Ok(is_found);
        }
        let work = engine.work(text.len());
        // An engine never frees the stack and the marks of its largest match.
        let left_steps =
            work.visits(0).saturating_add(cost.states.saturating_mul(text.len()) / BITS_PER_STEP);
        let may_use_kept = left_steps <= steps / LEFT_BEHIND_DIVISOR;
        for (attempt, backtracks_max) in backtrack_limits(cost).iter().enumerate() {
            budget.spend(work.visits(*backtracks_max) / VISITS_PER_STEP)?;
            let outcome = if may_use_kept && attempt == 0 {
                engine.is_match(text)
            } else {
                compile(pattern, attempt, budget)?.engine.is_match(text)
            };
            if let Ok(is_found) = outcome {
                return Ok(is_found);
            }
        }
        Err(SchemaError::TooComplex(format!(
            "the pattern '{}' takes too long to match: simplify it",
            excerpt(pattern)
        )))
    }

    /// The steps that the compiled patterns weigh. This grows as the schema is used.
    pub(super) fn kept_steps(&self) -> usize {
        let kept = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        kept.steps + kept.caches_steps
    }

    fn compiled(&self, pattern: &str, budget: &mut Budget) -> Result<Arc<Compiled>, SchemaError> {
        let kept = || self.0.lock().unwrap_or_else(PoisonError::into_inner);
        budget.spend_on_bytes(pattern.len())?;
        if let Some(compiled) = kept().compiled.get(pattern) {
            return Ok(Arc::clone(compiled));
        }
        let compiled = Arc::new(compile(pattern, 0, budget)?);
        let steps = compiled.steps;
        let mut kept = kept();
        if steps <= MAX_KEPT_STEPS - kept.steps
            && kept.compiled.insert(pattern.to_owned(), Arc::clone(&compiled)).is_none()
        {
            kept.steps += steps;
            kept.caches_steps += compiled.cost.states * compiled.cost.groups * FURTHER_CACHES_MAX;
        }
        Ok(compiled)
    }
}

/// Without look-around a step back is cheap, so the first attempt may take more of them.
fn backtrack_limits(cost: &Cost) -> &'static [usize] {
    &BACKTRACK_LIMITS[usize::from(cost.backtracking_parts == 0)..]
}

fn compile(pattern: &str, attempt: usize, budget: &mut Budget) -> Result<Compiled, SchemaError> {
    let unusable = |reason: &str| {
        SchemaError::Invalid(format!("cannot use the pattern '{}': {reason}", excerpt(pattern)))
    };
    let loops = find_loops(pattern).ok_or_else(|| unusable("it is not a regular expression"))?;
    let anywhere = format!("(?s:.*?)(?:{})(?s:.*)", with_loops(pattern, &loops));
    let cost = Java::cost(&anywhere).map_err(|reason| unusable(&reason))?;
    let parts = cost.hard_parts();
    let steps = (cost.states.saturating_add(pattern.len()).saturating_mul(STEPS_PER_STATE))
        .saturating_add(cost.states.saturating_mul(cost.groups))
        .saturating_add(STEPS_PER_COMPILATION + parts * STEPS_PER_BACKTRACKING_PART);
    budget.spend(steps.saturating_add(cost.folded_characters / FOLDED_CHARACTERS_PER_STEP))?;
    let engine = Java::with_limits(&anywhere, backtrack_limits(&cost)[attempt], CACHE_BYTES_MAX)
        .map_err(|reason| unusable(&reason))?;
    Ok(Compiled { engine, cost, steps })
}

fn steps_to_match(cost: &Cost, text_bytes: usize) -> usize {
    let visits = text_bytes.saturating_mul(cost.positions.saturating_sub(POSITIONS_AROUND));
    if cost.backtracking_parts > 0 {
        return visits.saturating_mul(8).saturating_add(STEPS_PER_BACKTRACKING_MATCH);
    }
    // Most patterns with `\Z` have few ways to try. The `.*` at the end adds none, since it always matches.
    let forks = u32::try_from(cost.forks.saturating_sub(1)).unwrap_or(u32::MAX);
    let ways = if cost.backtracking_anchors > 0 { (text_bytes + 2).saturating_pow(forks) } else { 0 };
    2 + visits / 16 + ways.min(STEPS_PER_BACKTRACKING_MATCH)
}

/// Whether brackets, escapes and repetitions are complete. A new schema is held to no more than this,
/// since it is the clients' engines that usually run its patterns.
pub(super) fn is_well_formed(pattern: &str) -> bool {
    find_loops(pattern).is_some()
}

/// Where the classes are that the engine must repeat in a loop. `None`: the pattern is not well formed.
///
/// This reads a pattern only roughly, so no price may depend on it.
fn find_loops(pattern: &str) -> Option<Vec<Range<usize>>> {
    let (mut open_groups, mut is_group_empty) = (0_usize, true);
    let mut characters = pattern.chars();
    let (mut loops, mut last_class) = (Vec::new(), None::<(Range<usize>, usize)>);
    while let Some(character) = characters.next() {
        let start = pattern.len() - characters.as_str().len() - character.len_utf8();
        let mut states = STATES_PER_CLASS;
        match character {
            '(' => open_groups += 1,
            ')' => open_groups = open_groups.checked_sub(1)?,
            '*' | '+' if is_group_empty => return None,
            '{' => {
                let most = most_repetitions(characters.as_str());
                loops.extend(last_class.and_then(|(class, states)| {
                    (most > 1 && states.saturating_mul(most) > MAX_REPEATED_STATES).then_some(class)
                }));
            }
            '[' => states = class_states(&mut characters)?,
            '\\' => states = escape_states(&mut characters)?,
            _ => {}
        }
        is_group_empty = character == '(';
        let end = pattern.len() - characters.as_str().len();
        last_class = is_class(&pattern[start..end]).then_some((start..end, states));
    }
    (open_groups == 0).then_some(loops)
}

/// Puts each class of a loop into an atomic group. That matches the same character, but the engine cannot write it out.
fn with_loops(pattern: &str, loops: &[Range<usize>]) -> String {
    let (mut changed, mut done) = (String::new(), 0);
    for class in loops {
        changed.extend([&pattern[done..class.start], "(?>", &pattern[class.clone()], ")"]);
        done = class.end;
    }
    changed + &pattern[done..]
}

/// Whether a piece of a pattern stands for one character out of many.
fn is_class(piece: &str) -> bool {
    piece.starts_with(['.', '['])
        || piece
            .strip_prefix('\\')
            .is_some_and(|rest| rest.starts_with(['d', 'D', 's', 'S', 'w', 'W', 'p', 'P']))
}

/// The larger count of the `2,5}` that `rest` begins with.
fn most_repetitions(rest: &str) -> usize {
    let counts = rest.split(|character| !matches!(character, '0'..='9' | ',')).next().unwrap_or_default();
    counts.split(',').filter_map(|count| count.parse().ok()).max().unwrap_or(0)
}

/// Reads what follows a backslash.
fn escape_states(characters: &mut Chars) -> Option<usize> {
    let escaped = characters.next()?;
    if escaped == 'Q' {
        let (quoted, rest) = characters.as_str().split_once("\\E").unwrap_or((characters.as_str(), ""));
        *characters = rest.chars();
        return Some(quoted.len());
    }
    if matches!(escaped, 'p' | 'P' | 'x') && characters.next()? == '{' {
        characters.find(|character| *character == '}')?;
    }
    Some(if matches!(escaped, 'p' | 'P') { STATES_PER_UNICODE_CLASS } else { STATES_PER_CLASS })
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
            '\\' => states += escape_states(characters)?,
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
    fn a_match_pays_for_the_work_after_each_step_back() {
        let nested = format!("{}{}", "(?=(?:(?>.?)".repeat(6), ")*)".repeat(6));
        for (pattern, length) in [
            ("(a|a)*((?=a)){900}b", 30),
            ("(a|a)*(?=.*c)b", 5_000),
            ("^(?:(?=.*$).)*$", 9_000),
            (&nested, 200),
        ] {
            let outcome = is_found(pattern, &"a".repeat(length));
            assert!(
                matches!(&outcome, Err(SchemaError::TooComplex(why)) if why.contains("too complex")),
                "{pattern}: {outcome:?}"
            );
        }
    }

    #[test]
    fn usual_look_arounds_match_long_texts() {
        for (pattern, length, expected) in [
            (r"^(?=.*[a-z])(?!.*\s).{8,}$", 10_000, true),
            (r"^(?=.*[a-z])(?=.*\d).{8,}$", 500, false),
            ("^((?!tmp|old).)*$", 10_000, true),
            (r"^(?=.{1,253}$)((?!-)[a-z\d-]{1,63}(?<!-)\.?)+$", 60, true),
            (r"(?<!a)\w+(?<=a)$", 1_000, true),
            (r"(?<=\p{L}+)a$", 20, true),
            (r"^\w+\Z", 10_000, true),
            (r"\bb\b", 10_000, false),
        ] {
            assert_eq!(is_found(pattern, &"a".repeat(length)), Ok(expected), "{pattern}");
        }
    }

    #[test]
    fn short_matches_use_the_kept_engine_and_groups_add_to_its_weight() {
        let patterns = Patterns::default();
        let steps = |length| {
            let work = |budget: &mut Budget| patterns.is_found(r"a\Z", &"a".repeat(length), budget).unwrap();
            Budget::default().with_prepaid(0, work).1
        };
        assert!(steps(1) > STEPS_PER_COMPILATION);
        assert!(steps(1) < STEPS_PER_COMPILATION);
        let kept_steps = patterns.kept_steps();
        assert_eq!(patterns.is_found(&"(a)".repeat(100), "", &mut Budget::default()), Ok(false));
        assert!(patterns.kept_steps() - kept_steps > 100 * 200);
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

    #[test]
    fn no_spelling_hides_what_a_pattern_costs() {
        for pattern in [
            r"((?=a))\Q\E{1000000000000000}",
            r"\c[|(a{999}){999}|\c]",
            &format!("(?i){}", r"[!-\x{10FFFF}]".repeat(60)),
            &format!("(?i){}", r"[a\W]".repeat(30)),
            &format!("(?i){}", r"\p{Any}".repeat(60)),
        ] {
            assert!(matches!(is_found(pattern, "a"), Err(SchemaError::TooComplex(_))), "{pattern}");
        }
        let usual = r"(?i)^[a-z\d.]+@[^@\s]+[а-я]?$";
        assert_eq!(Patterns::default().is_found(usual, "A@b", &mut Budget::new(10_000)), Ok(true));
    }

    #[test]
    fn an_anchor_that_backtracks_costs_as_much_as_there_are_ways_to_try() {
        let steps = |pattern| steps_to_match(&Java::cost(&format!(".*?{pattern}.*")).unwrap(), 14);
        assert!(steps(r"^\w+\Z") < 300);
        assert!(steps(r"(a|a)*\Zc") > STEPS_PER_BACKTRACKING_MATCH);
    }
}
