//! `allOf`, `anyOf` and `oneOf`: each branch of the shorter list needs a compatible partner of its own.

use std::collections::{HashMap, VecDeque};

use super::{Judge, Outcome};
use crate::SchemaError;
use crate::json::model::{Branch, Combination, NodeId, Quantifier};

impl Judge<'_, '_> {
    pub(super) fn combinations(&mut self, read: &Combination, written: &Combination) -> Outcome {
        if read.quantifier != written.quantifier && read.quantifier != Quantifier::Any {
            self.comparison.problem("COMBINED_TYPE_CHANGED", &[], || {
                format!(
                    "the reader has {} where the writer has {}",
                    read.quantifier.keyword(),
                    written.quantifier.keyword()
                )
            });
            return Ok(());
        }
        let (readers, writers) = (&read.branches, &written.branches);
        if readers.len() > writers.len() && read.quantifier == Quantifier::All {
            self.problem("PRODUCT_TYPE_EXTENDED", &[], "the reader has more restrictions than the writer");
        } else if readers.len() < writers.len() && written.quantifier != Quantifier::All {
            self.problem("SUM_TYPE_NARROWED", &[], "the reader has fewer alternatives than the writer");
        }
        self.comparison.budget.spend(readers.len() + writers.len())?;
        let is_paired = if readers.len() < writers.len() {
            pair_all(readers, writers, &mut |reader, writer| self.holds(reader, writer))?
        } else {
            pair_all(writers, readers, &mut |writer, reader| self.holds(reader, writer))?
        };
        if !is_paired {
            self.problem(
                "COMBINED_TYPE_SUBSCHEMAS_CHANGED",
                &[],
                "a branch has no compatible counterpart in the other schema",
            );
            self.explain_with_twins(readers, writers)?;
        }
        Ok(())
    }

    /// Adds the problems of the branches that belong together, such as two versions of an `enum`.
    fn explain_with_twins(&mut self, readers: &[Branch], writers: &[Branch]) -> Outcome {
        twins(readers, writers)
            .try_for_each(|(reader, writer)| self.require(readers[reader].node, writers[writer].node, &[]))
    }
}

/// The positions of branches with the same fingerprint, each at most once.
fn twins(left: &[Branch], right: &[Branch]) -> impl Iterator<Item = (usize, usize)> {
    let mut positions: HashMap<_, _> = right.iter().map(|branch| branch.fingerprint).zip(0..).collect();
    left.iter()
        .enumerate()
        .filter_map(move |(position, branch)| Some((position, positions.remove(&branch.fingerprint)?)))
}

type Suits<'a> = dyn FnMut(NodeId, NodeId) -> Result<bool, SchemaError> + 'a;

/// Whether each seeker can have an offer of its own that suits it: a maximum bipartite matching.
fn pair_all(seekers: &[Branch], offers: &[Branch], suits: &mut Suits) -> Result<bool, SchemaError> {
    let mut matching = Matching {
        seekers,
        offers,
        offer_of: vec![None; seekers.len()],
        seeker_of: vec![None; offers.len()],
    };
    // Most branches do not change between versions. Pairing them first spares comparing each with each.
    for (seeker, offer) in twins(seekers, offers) {
        if suits(seekers[seeker].node, offers[offer].node)? {
            matching.assign(seeker, offer);
        }
    }
    for seeker in 0..seekers.len() {
        if matching.offer_of[seeker].is_none() && !matching.make_room_for(seeker, suits)? {
            return Ok(false);
        }
    }
    Ok(true)
}

struct Matching<'a> {
    seekers: &'a [Branch],
    offers: &'a [Branch],
    offer_of: Vec<Option<usize>>,
    seeker_of: Vec<Option<usize>>,
}

impl Matching<'_> {
    /// Returns the offer that the seeker had before.
    fn assign(&mut self, seeker: usize, offer: usize) -> Option<usize> {
        self.seeker_of[offer] = Some(seeker);
        self.offer_of[seeker].replace(offer)
    }

    /// Looks, breadth first, for a chain of seekers that can each move on to another offer, and moves them.
    fn make_room_for(&mut self, newcomer: usize, suits: &mut Suits) -> Result<bool, SchemaError> {
        let mut wanted_by = vec![None; self.offers.len()];
        let mut asked_to_move = VecDeque::from([newcomer]);
        let mut free = None;
        while free.is_none() {
            let Some(seeker) = asked_to_move.pop_front() else { return Ok(false) };
            for (offer, branch) in self.offers.iter().enumerate() {
                if suits(self.seekers[seeker].node, branch.node)? && wanted_by[offer].is_none() {
                    wanted_by[offer] = Some(seeker);
                    match self.seeker_of[offer] {
                        Some(holder) => asked_to_move.push_back(holder),
                        None => free = free.or(Some(offer)),
                    }
                }
            }
        }
        while let Some(offer) = free {
            free = wanted_by[offer].and_then(|seeker| self.assign(seeker, offer));
        }
        Ok(true)
    }
}
