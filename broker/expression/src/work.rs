//! The most that the backtracking engine does with a text, in visits to a part of the pattern.
//!
//! The engine counts only its steps back. The rounds of a repetition are either taken back, and so counted, or lie on the one path that
//! is left at the end. But look-arounds and atomic groups forget their rounds, so each visit to one can cost all of them again.

use fancy_regex::{Assertion, Expr};

/// To note a group or a counter, the engine searches those that it has noted. So many of them take as long as a visit.
const NOTES_PER_VISIT: usize = 16;

/// What matching a text of some length can take.
#[derive(Debug, Clone, Copy, Default)]
pub struct Work {
    /// Visits on one path through the pattern and the text.
    path: usize,
    /// Visits that one step back adds.
    retry: usize,
    /// Positions that an automaton can be in at the same time.
    positions: usize,
    /// The most characters that are read.
    reach: usize,
    /// Groups and counters.
    notes: usize,
    reads_a_character: bool,
}

impl Work {
    /// The most visits of a match that takes so many steps back.
    pub fn visits(&self, backtracks: usize) -> usize {
        let visits = self.retry.saturating_mul(backtracks).saturating_add(self.path);
        visits.saturating_mul(1 + self.notes / NOTES_PER_VISIT)
    }

    /// `places` is one more than the length of the text. The engine's parser limits the depth of the tree.
    pub(crate) fn of(tree: &Expr, places: usize) -> Self {
        let mut work = Self { path: 1, retry: 1, positions: 1, ..Self::default() };
        let mut all_read = true;
        for child in tree.children_iter().map(|child| Self::of(child, places)) {
            work = work.plus(&child);
            all_read &= child.reads_a_character;
        }
        match tree {
            Expr::Literal { .. } | Expr::Any { .. } | Expr::Delegate { .. } | Expr::GeneralNewline { .. } => {
                Self { reach: 1, reads_a_character: true, ..work }
            }
            Expr::Alt(_) => Self { reads_a_character: all_read, ..work },
            Expr::Group(_) => Self { notes: work.notes + 1, ..work },
            Expr::Repeat { lo, hi, .. } => work.repeated(*lo, *hi, places),
            Expr::AtomicGroup(_) => work.forgotten(places),
            Expr::LookAround(..) => Self { reads_a_character: false, ..work.forgotten(places) },
            Expr::Assertion(Assertion::EndTextIgnoreTrailingNewlines { .. }) | Expr::Backref { .. } => {
                // These compare bytes in a tight loop.
                let visits = 1 + places / 4;
                Self { path: visits, retry: visits, ..work }
            }
            _ => work,
        }
    }

    fn plus(self, other: &Self) -> Self {
        Self {
            path: self.path.saturating_add(other.path),
            retry: self.retry.saturating_add(other.retry),
            positions: self.positions.saturating_add(other.positions),
            reach: self.reach.saturating_add(other.reach),
            notes: self.notes + other.notes,
            reads_a_character: self.reads_a_character || other.reads_a_character,
        }
    }

    /// `self` counts one round.
    fn repeated(self, least: usize, most: usize, places: usize) -> Self {
        let is_endless = most == usize::MAX;
        let written = if is_endless { least } else { most }.max(1);
        let (forced, written, rounds) = if self.reads_a_character {
            (least.clamp(1, places), written.min(places), most.clamp(1, places))
        } else {
            (written, written, if is_endless { written.saturating_add(places) } else { written })
        };
        Self {
            // Repetitions within this one share the text.
            path: self
                .path
                .saturating_mul(rounds)
                .min(self.retry.saturating_mul(forced.saturating_add(places))),
            retry: self.retry.saturating_mul(forced),
            positions: self.positions.saturating_mul(written),
            reach: self.reach.saturating_mul(rounds),
            notes: self.notes + 1,
            reads_a_character: self.reads_a_character && least > 0,
        }
    }

    /// A part that the engine or an automaton runs to its end at each visit.
    fn forgotten(self, places: usize) -> Self {
        let visits = self.path.max(self.positions.saturating_mul(self.reach.min(places)));
        Self { path: visits, retry: visits, notes: self.notes + 1, ..self }
    }
}
