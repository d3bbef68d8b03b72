//! Limits memory that connections keep for as long as their clients like: requests that arrive slowly, and requests that wait.
//!
//! Nobody waits for this memory, because a few clients could then stop all others. At the limit, the connection that has held its part for
//! the longest time is closed. If some clients hold very much, it is a connection of the one that holds the most. A user with more
//! than three quarters at all its addresses goes first.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};

use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use super::asker::{Asker, user_share};

/// A client holds very much if it has more than this part of the limit.
pub(super) const LARGE_SHARE: usize = 16;

/// What all clients hold for one purpose.
#[derive(Debug, Default)]
pub(super) struct Holdings(Mutex<Accounts>);

#[derive(Debug, Default)]
struct Accounts {
    next_number: u64,
    bytes: usize,
    /// Without clients that hold nothing.
    by_client: HashMap<Asker, Account>,
}

#[derive(Debug, Default)]
struct Account {
    bytes: usize,
    /// The oldest first: its bytes, and what closes its connection.
    parts: BTreeMap<u64, (usize, CancellationToken)>,
}

/// Bytes that count until this is dropped.
#[derive(Debug)]
pub struct Holding {
    holdings: &'static Holdings,
    client: Asker,
    number: u64,
}

impl Holdings {
    /// Counts `bytes`, and closes connections until all fit into `bytes_max`. One holding may be larger, if it is the only one.
    /// Also returns how many connections it has closed.
    pub(super) fn take(
        &'static self,
        client: &Asker,
        close: &CancellationToken,
        bytes: usize,
        bytes_max: usize,
    ) -> (Holding, usize) {
        let mut accounts = self.0.lock();
        let number = accounts.next_number;
        accounts.next_number += 1;
        accounts.bytes += bytes;
        let account = accounts.by_client.entry(client.clone()).or_default();
        account.bytes += bytes;
        account.parts.insert(number, (bytes, close.clone()));
        let mut closed = 0;
        while accounts.bytes > bytes_max.max(bytes)
            && let Some(close) = accounts.make_room(bytes_max)
        {
            closed += usize::from(!close.is_cancelled());
            close.cancel();
        }
        (Holding { holdings: self, client: client.clone(), number }, closed)
    }

    pub(super) fn bytes_of(&self, client: &Asker) -> usize {
        self.0.lock().by_client.get(client).map_or(0, |account| account.bytes)
    }

    pub(super) fn bytes(&self) -> usize {
        self.0.lock().bytes
    }
}

impl Accounts {
    /// Looks at every client, but only at the limit, and each time costs somebody a connection.
    fn make_room(&mut self, bytes_max: usize) -> Option<CancellationToken> {
        let mut by_user = HashMap::<_, usize>::new();
        for (client, account) in &self.by_client {
            *by_user.entry(client.user()).or_default() += account.bytes;
        }
        let oldest = self.by_client.iter().filter_map(|(client, account)| {
            let excess_bytes = account.bytes.saturating_sub(bytes_max / LARGE_SHARE);
            let is_greedy = by_user.get(&client.user()).is_some_and(|bytes| *bytes > user_share(bytes_max));
            Some(((is_greedy, excess_bytes, Reverse(*account.parts.first_key_value()?.0)), client))
        });
        let ((_, _, Reverse(number)), client) = oldest.max_by_key(|(rank, _)| *rank)?;
        self.remove(&client.clone(), number)
    }

    fn remove(&mut self, client: &Asker, number: u64) -> Option<CancellationToken> {
        let account = self.by_client.get_mut(client)?;
        let (bytes, close) = account.parts.remove(&number)?;
        account.bytes -= bytes;
        self.bytes -= bytes;
        if account.parts.is_empty() {
            self.by_client.remove(client);
        }
        Some(close)
    }
}

impl Drop for Holding {
    fn drop(&mut self) {
        self.holdings.0.lock().remove(&self.client, self.number);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Takes these one after the other, with room for 100 bytes. Returns which have lost their connections.
    fn closed<const COUNT: usize>(parts: [(&str, usize); COUNT]) -> [bool; COUNT] {
        let holdings: &'static Holdings = Box::leak(Box::default());
        let held = parts.map(|(client, bytes)| {
            let close = CancellationToken::new();
            (holdings.take(&Asker::from_broker(client), &close, bytes, 100), close)
        });
        let closed = held.each_ref().map(|(_, close)| close.is_cancelled());
        drop(held);
        assert!(holdings.bytes() == 0 && holdings.0.lock().by_client.is_empty());
        closed
    }

    #[test]
    fn the_client_that_holds_the_most_makes_room() {
        assert_eq!(closed([("bob", 30), ("eve", 30), ("eve", 30), ("eve", 30)]), [false, true, false, false]);
        assert_eq!(closed([("eve", 50), ("eve", 50), ("bob", 10)]), [true, false, false]);
        assert_eq!(closed([("bob", 10), ("eve", 95)]), [false, true]);
    }

    #[test]
    fn many_small_clients_cannot_keep_a_newcomer_out() {
        let names: [String; 21] = std::array::from_fn(|number| number.to_string());
        let mut parts = names.each_ref().map(|name| (name.as_str(), 5));
        parts[20].1 = 6;
        assert_eq!(closed(parts), std::array::from_fn(|number| number < 2), "the oldest go, not the largest");
    }

    #[test]
    fn a_user_with_little_at_each_of_many_addresses_makes_room() {
        let names: [String; 20] = std::array::from_fn(|number| format!("eve@10.0.0.{number}"));
        let mut parts = names.each_ref().map(|name| (name.as_str(), 5));
        parts[0] = ("bob@10.0.0.0", 10);
        assert_eq!(closed(parts), std::array::from_fn(|number| number == 1));
    }

    #[test]
    fn one_request_may_be_larger_than_the_limit() {
        assert_eq!(closed([("bob", 150)]), [false]);
    }
}
