//! Lets a consumer with `read_committed` skip the records of aborted transactions.

use std::collections::HashSet;

use super::{ControlRecord, EndTransaction, Record};
use crate::messages::fetch_response;

/// Which producers' records are those of an aborted transaction, as the log goes by.
#[derive(Debug)]
pub struct Aborted {
    /// By first offset, the last to come first.
    ahead: Vec<(i64, i64)>,
    now: HashSet<i64>,
}

impl Aborted {
    /// Starts with the list in a leader's response to a fetch.
    pub fn new(transactions: Vec<fetch_response::AbortedTransaction>) -> Self {
        let mut ahead: Vec<_> =
            transactions.into_iter().map(|one| (one.first_offset, one.producer_id)).collect();
        ahead.sort_unstable_by(|one, other| other.cmp(one));
        Self { ahead, now: HashSet::new() }
    }

    /// A batch up to `last_offset` comes.
    pub fn advance(&mut self, last_offset: i64) {
        while let Some((_, producer_id)) = self.ahead.pop_if(|(first, _)| *first <= last_offset) {
            self.now.insert(producer_id);
        }
    }

    /// Notes the record of a control batch.
    pub fn end(&mut self, producer_id: i64, marker: &Record) {
        if let Ok(ControlRecord::EndTransaction { end: EndTransaction::Abort, .. }) =
            ControlRecord::parse(marker)
        {
            self.now.remove(&producer_id);
        }
    }

    /// Whether the producer's current transaction was aborted.
    pub fn holds(&self, producer_id: i64) -> bool {
        self.now.contains(&producer_id)
    }
}
