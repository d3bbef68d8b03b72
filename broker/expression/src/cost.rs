//! What a pattern in Java's dialect costs. This reads the engine's own tree, so no spelling can hide a part of the pattern.

use fancy_regex::{Assertion, Expr};

/// The states that a class like `[^a]` takes in UTF-8.
pub const STATES_PER_CLASS: usize = 10;
/// The states that a class like `\p{L}` takes.
pub const STATES_PER_UNICODE_CLASS: usize = 2_000;
/// The most characters that the engine looks at to add the other case to letters, marks, numbers, punctuation or symbols.
const CATEGORY_CHARACTERS: usize = 1 << 16;

/// The size of a pattern with its counted repetitions written out.
#[derive(Debug, Clone, Copy, Default)]
pub struct Cost {
    /// Characters, classes and groups. A match may visit each of them for each byte.
    pub positions: usize,
    /// States of its automata.
    pub states: usize,
    /// Characters that the compiler looks at because classes ignore case.
    pub folded_characters: usize,
    /// Look-arounds, atomic groups and back-references. They make the engine go back and forth.
    pub backtracking_parts: usize,
    /// Anchors like `\Z`, which no automaton of the engine has. They too make it go back and forth.
    pub backtracking_anchors: usize,
    /// Groups that capture. An automaton can keep room for each of them in each state.
    pub groups: usize,
    /// Places where a match can go on in several ways.
    pub forks: usize,
    /// How often in a row a repetition can go round without reading a character.
    pub(crate) idle_rounds: usize,
    reads_a_character: bool,
}

impl Cost {
    /// The engine's parser limits the depth of the tree.
    pub(crate) fn of(tree: &Expr) -> Self {
        let children: Vec<_> = tree.children_iter().map(Self::of).collect();
        let mut cost = children.iter().fold(Self { positions: 1, states: 1, ..Self::default() }, Self::plus);
        match tree {
            Expr::Literal { val, .. } => return Self::character(val.len()),
            Expr::Any { .. } => return Self::character(STATES_PER_CLASS),
            Expr::Delegate { inner, casei } => return Self::class(inner, *casei),
            Expr::Repeat { child, lo, hi, .. } => {
                let rounds = if *hi == usize::MAX { *lo } else { *hi };
                cost = cost.repeated(child, *lo, rounds.max(1));
                cost.forks = match cost.forks {
                    1.. if *hi > 1 => usize::MAX,
                    forks => forks.saturating_add(usize::from(lo != hi)),
                };
            }
            Expr::Alt(_) => {
                cost.forks = cost.forks.saturating_add(children.len() - 1);
                cost.reads_a_character = children.iter().all(|child| child.reads_a_character);
            }
            Expr::Group(_) => cost.groups += 1,
            Expr::Empty
            | Expr::Concat(_)
            | Expr::Assertion(
                Assertion::StartText
                | Assertion::EndText
                | Assertion::StartLine { .. }
                | Assertion::EndLine { .. }
                | Assertion::WordBoundary
                | Assertion::NotWordBoundary,
            ) => {}
            Expr::Assertion(_) | Expr::GeneralNewline { .. } | Expr::ContinueFromPreviousMatchEnd => {
                cost.backtracking_anchors += 1;
            }
            other => {
                cost.backtracking_parts += 1;
                cost.reads_a_character &= matches!(other, Expr::AtomicGroup(_));
            }
        }
        cost
    }

    /// The parts that make the engine go back and forth. Without any, one automaton matches in linear time.
    pub fn hard_parts(&self) -> usize {
        self.backtracking_parts + self.backtracking_anchors
    }

    fn character(states: usize) -> Self {
        Self { positions: 1, states, reads_a_character: true, ..Self::default() }
    }

    fn class(text: &str, ignores_case: bool) -> Self {
        let count = |starts: &[&str]| starts.iter().map(|start| text.matches(start).count()).sum::<usize>();
        let properties = count(&[r"\p", r"\P"]);
        let is_narrow = |name: &str| name.starts_with(|first| "LMNPSZlmnpsz".contains(first));
        // The engine folds a class before it negates it, so only a negation inside it makes it wide.
        let is_wide = text.contains(r"\P")
            || text.rfind("[^").is_some_and(|at| at > 0)
            || !text.split(r"\p{").skip(1).all(is_narrow);
        let highest = if is_wide { char::MAX } else { text.chars().max().unwrap_or_default() };
        let width = (highest as usize).max(if properties > 0 { CATEGORY_CHARACTERS } else { 0 });
        let states =
            STATES_PER_CLASS + properties * STATES_PER_UNICODE_CLASS + text.len() - text.chars().count();
        let foldings = if ignores_case { properties + count(&["[", "&&"]) } else { 0 };
        Self { folded_characters: width.saturating_mul(foldings), ..Self::character(states) }
    }

    fn plus(self, other: &Self) -> Self {
        Self {
            positions: self.positions.saturating_add(other.positions),
            states: self.states.saturating_add(other.states),
            folded_characters: self.folded_characters.saturating_add(other.folded_characters),
            backtracking_parts: self.backtracking_parts + other.backtracking_parts,
            backtracking_anchors: self.backtracking_anchors + other.backtracking_anchors,
            groups: self.groups + other.groups,
            forks: self.forks.saturating_add(other.forks),
            idle_rounds: self.idle_rounds.max(other.idle_rounds),
            reads_a_character: self.reads_a_character || other.reads_a_character,
        }
    }

    /// `self` counts the repetition and one round of `child`.
    fn repeated(mut self, child: &Expr, least: usize, rounds: usize) -> Self {
        if !self.reads_a_character {
            self.idle_rounds = self.idle_rounds.max(1).saturating_mul(rounds);
        }
        if self.reads_a_character && matches!(child, Expr::AtomicGroup(inner) if inner.is_leaf_node()) {
            // The engine counts in a loop. It limits how often it goes back, and with that all rounds but the first `least`.
            self.positions = self.positions.saturating_add(least);
        } else {
            self.positions = (self.positions - 1).saturating_mul(rounds);
            self.states = (self.states - 1).saturating_mul(rounds);
        }
        self.reads_a_character &= least > 0;
        self
    }
}
