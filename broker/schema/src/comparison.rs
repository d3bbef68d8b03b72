//! Compares two schemas whose types may refer to each other in long chains and in cycles.
//!
//! The rules of a language judge one pair of types at a time, and ask about the pairs inside it. Every pair
//! counts as compatible until it is judged otherwise; then those that asked about it are judged again. A
//! verdict changes at most once, so this ends without recursion and without trying every path. It is right
//! for rules under which a pair never gains from another one's failure.

use std::collections::VecDeque;
use std::hash::Hash;

use indexmap::IndexMap;

use crate::error::{MAX_PATH_BYTES, excerpt};
use crate::{Budget, SchemaError};

/// The most problems that one comparison reports.
pub(crate) const MAX_PROBLEMS: usize = 100;

/// Remembering a pair and judging it, apart from what the rules pay for.
const STEPS_PER_JUDGEMENT: usize = 6;

#[derive(Default)]
struct Verdict {
    has_failed: bool,
    is_queued: bool,
    /// The positions of the pairs that count on this one.
    askers: Vec<usize>,
}

/// The second pass, which follows the failed pairs from the root to put their problems into words.
struct Report<Pair> {
    /// Each failed pair that was reached, with the shortest path to it.
    paths: IndexMap<Pair, String>,
    current_path: String,
    problems: Vec<String>,
}

impl<Pair> Report<Pair> {
    fn path_to(&self, segments: &[&str]) -> String {
        let mut path = self.current_path.clone();
        for segment in segments {
            if path.len() < MAX_PATH_BYTES {
                path.extend(["/", &excerpt(segment)]);
            } else if !path.ends_with("/...") {
                path.push_str("/...");
            }
        }
        path
    }
}

/// What the rules ask and tell while they judge a pair.
pub(crate) struct Comparison<'a, Pair> {
    pub(crate) budget: &'a mut Budget,
    verdicts: IndexMap<Pair, Verdict>,
    queue: VecDeque<usize>,
    current: usize,
    current_has_failed: bool,
    report: Option<Report<Pair>>,
}

impl<'a, Pair: Copy + Eq + Hash> Comparison<'a, Pair> {
    /// The problems of `root` under the rules of `judge`.
    pub(crate) fn run(
        root: Pair,
        budget: &'a mut Budget,
        judge: impl Fn(Pair, &mut Self) -> Result<(), SchemaError>,
    ) -> Result<Vec<String>, SchemaError> {
        let mut this = Self {
            budget,
            verdicts: IndexMap::new(),
            queue: VecDeque::new(),
            current: 0,
            current_has_failed: false,
            report: None,
        };
        this.holds(root)?;
        while let Some(pair) = this.next_to_judge() {
            judge(pair, &mut this)?;
            if this.current_has_failed {
                this.withdraw_current()?;
            }
        }
        this.report = Some(Report { paths: IndexMap::new(), current_path: "#".into(), problems: Vec::new() });
        this.require(root, &[])?;
        let mut reported = 0;
        while let Some(pair) = this.next_to_report(reported) {
            judge(pair, &mut this)?;
            reported += 1;
        }
        Ok(this.report.map(|report| report.problems).unwrap_or_default())
    }

    /// Whether `pair` is compatible, for all that is known so far.
    pub(crate) fn holds(&mut self, pair: Pair) -> Result<bool, SchemaError> {
        self.budget.spend(1)?;
        let known = self.verdicts.len();
        let entry = self.verdicts.entry(pair);
        let is_new = entry.index() == known;
        let verdict = entry.or_default();
        if is_new {
            self.budget.spend(STEPS_PER_JUDGEMENT)?;
            verdict.is_queued = true;
            self.queue.push_back(known);
        }
        if !verdict.has_failed && verdict.askers.last() != Some(&self.current) {
            verdict.askers.push(self.current);
        }
        Ok(!verdict.has_failed)
    }

    /// Whether one of `pairs` holds. It asks about all, or each failure would cost another round.
    pub(crate) fn any_holds(&mut self, mut pairs: impl Iterator<Item = Pair>) -> Result<bool, SchemaError> {
        pairs.try_fold(false, |found, pair| Ok(self.holds(pair)? || found))
    }

    /// Makes the problems of `pair`, which lies at `path`, problems of the pair being judged.
    pub(crate) fn require(&mut self, pair: Pair, path: &[&str]) -> Result<(), SchemaError> {
        if self.holds(pair)? {
            return Ok(());
        }
        self.current_has_failed = true;
        if let Some(report) = &mut self.report {
            let path = report.path_to(path);
            self.budget.spend_on_bytes(path.len())?;
            report.paths.entry(pair).or_insert(path);
        }
        Ok(())
    }

    /// Fails the pair being judged. `code` is the name that users know from other registries.
    pub(crate) fn problem(&mut self, code: &str, path: &[&str], describe: impl FnOnce() -> String) {
        self.current_has_failed = true;
        if let Some(report) = self.report.as_mut().filter(|report| report.problems.len() < MAX_PROBLEMS) {
            report.problems.push(format!("{code} at {}: {}", report.path_to(path), describe()));
        }
    }

    fn next_to_judge(&mut self) -> Option<Pair> {
        self.current = self.queue.pop_front()?;
        self.current_has_failed = false;
        let (pair, verdict) = self.verdicts.get_index_mut(self.current)?;
        verdict.is_queued = false;
        Some(*pair)
    }

    fn withdraw_current(&mut self) -> Result<(), SchemaError> {
        let failed = &mut self.verdicts[self.current];
        failed.has_failed = true;
        for asker in std::mem::take(&mut failed.askers) {
            let verdict = &mut self.verdicts[asker];
            if !verdict.has_failed && !verdict.is_queued {
                self.budget.spend(STEPS_PER_JUDGEMENT)?;
                verdict.is_queued = true;
                self.queue.push_back(asker);
            }
        }
        Ok(())
    }

    fn next_to_report(&mut self, position: usize) -> Option<Pair> {
        let report = self.report.as_mut().filter(|report| report.problems.len() < MAX_PROBLEMS)?;
        let (pair, path) = report.paths.get_index_mut(position)?;
        report.current_path = std::mem::take(path);
        Some(*pair)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Compares a ring in which each pair requires the next.
    fn ring(
        length: u32,
        is_broken: fn(u32) -> bool,
        budget: &mut Budget,
    ) -> Result<Vec<String>, SchemaError> {
        Comparison::run(0, budget, |pair, comparison| {
            if is_broken(pair) {
                comparison.problem("BROKEN", &[], || pair.to_string());
            }
            comparison.require((pair + 1) % length, &["next"])
        })
    }

    #[test]
    fn a_cycle_holds_unless_a_part_fails() {
        assert_eq!(ring(3, |_| false, &mut Budget::default()), Ok(vec![]));
        assert_eq!(ring(3, |pair| pair == 2, &mut Budget::default()).unwrap(), ["BROKEN at #/next/next: 2"]);
    }

    #[test]
    fn paths_problems_and_work_are_bounded() {
        let problems = ring(20_000, |pair| pair > 19_000, &mut Budget::default()).unwrap();
        assert_eq!(problems.len(), MAX_PROBLEMS);
        assert!(problems.iter().all(|problem| problem.len() < 2 * MAX_PATH_BYTES));
        assert!(matches!(ring(u32::MAX, |_| false, &mut Budget::new(1000)), Err(SchemaError::TooComplex(_))));
    }

    #[test]
    fn what_counted_on_a_failed_pair_fails_too() {
        // 2 looks sound for as long as 1 does, and 1 fails only through 3.
        let problems = Comparison::run(0, &mut Budget::default(), |pair, comparison| match pair {
            0 if comparison.any_holds([1, 2].into_iter())? => Ok(()),
            1 => comparison.require(2, &[]).and_then(|()| comparison.require(3, &[])),
            2 => comparison.require(1, &[]),
            _ => {
                comparison.problem("BROKEN", &[], || pair.to_string());
                Ok(())
            }
        });
        assert_eq!(problems.unwrap(), ["BROKEN at #: 0"]);
    }
}
