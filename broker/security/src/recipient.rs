//! Which Kafka clients have not read their answers yet, so that they bear the cost when memory is short, and others do not.
//!
//! The size of an answer is not known before it is built. So, at `ottla.network.memory.bytes`, a request waits if its client (a user at
//! one address) has an unread answer of the same API on any connection. The API counts because many programs can share a user and an
//! address. All other requests are carried out. If there are so many clients that their answers still reach twice the limit, each new
//! answer closes the connections whose answers have been unread for the longest time, beginning with those of a user who alone is
//! above the limit.

use std::collections::{BTreeMap, HashMap};
use std::net::IpAddr;

use tokio_util::sync::CancellationToken;

use super::asker::{Asker, Usage, user_share};
use super::holdings::{Holding, Holdings, LARGE_SHARE};
use super::memory::{COUNTED_BYTES_MIN, Charge};
use super::{Memory, Principal};

/// A client, and the code of an API.
type Account = (Asker, i16);

#[derive(Debug)]
struct UnreadAnswer {
    client: Asker,
    bytes: usize,
    close: CancellationToken,
}

/// The unread answers of all clients, on all ports.
#[derive(Debug, Default)]
pub(super) struct Ledger {
    next_number: u64,
    /// The oldest first, without those that were given up.
    answers: BTreeMap<u64, UnreadAnswer>,
    /// Of `answers`.
    bytes: usize,
    /// Whose those bytes are.
    usage: Usage,
    /// How many answers are in memory; never 0.
    counts: HashMap<Account, usize>,
}

impl Ledger {
    fn remove(&mut self, number: u64) -> Option<UnreadAnswer> {
        let answer = self.answers.remove(&number)?;
        self.bytes -= answer.bytes;
        self.usage.subtract(&answer.client, answer.bytes);
        Some(answer)
    }

    /// Gives up the oldest answer. If a user alone has more than `bytes_max`, it is one of that user.
    fn make_room(&mut self, bytes_max: usize) -> Option<UnreadAnswer> {
        let greedy = self.usage.user_above(bytes_max);
        let mut oldest_first = self.answers.iter();
        let (&number, _) =
            oldest_first.find(|(_, answer)| greedy.is_none() || answer.client.user() == greedy)?;
        self.remove(number)
    }
}

impl Memory {
    /// Whether a client has so little unread that it gets answers while others have used up the memory. Connections are closed at twice
    /// the limit, so a user's addresses together get only its share of that.
    pub(super) fn has_little_unread(&self, client: &Asker) -> bool {
        let usage = &self.ledger.lock().usage;
        usage.of_client(client) <= self.max() / LARGE_SHARE
            && usage.of_user(client) < user_share(self.max().saturating_mul(2))
    }

    /// Whether unread answers alone have reached the limit.
    pub(super) fn is_full_of_answers(&self) -> bool {
        self.ledger.lock().bytes >= self.max()
    }
}

/// The client at the other end of one connection.
#[derive(Debug)]
pub struct Recipient {
    memory: &'static Memory,
    client: Asker,
    close: CancellationToken,
}

impl Recipient {
    /// `close` is cancelled when the connection has to give its memory back.
    pub fn new(memory: &'static Memory, user: &Principal, address: IpAddr, close: CancellationToken) -> Self {
        Self { memory, client: Asker::new(user, address).by_network(), close }
    }

    /// A connection that has not signed in yet. It uses the memory of strangers, of which one address cannot take all.
    pub fn stranger(address: IpAddr, close: CancellationToken) -> Self {
        Self { memory: Memory::of_strangers(), client: Asker::stranger(address), close }
    }

    /// Whether a request of this API has to wait until the client has read earlier answers.
    pub fn must_wait(&self, api: i16) -> bool {
        self.memory.is_full() && self.memory.ledger.lock().counts.contains_key(&(self.client.clone(), api))
    }

    /// Whether the connection has been told to close, and memory is short.
    pub fn must_give_back(&self) -> bool {
        self.memory.is_full() && self.close.is_cancelled()
    }

    /// Counts the buffer into which a request arrives.
    pub fn hold_buffer(&self, bytes: usize) -> Holding {
        self.hold(&self.memory.buffers, bytes, self.memory.max())
    }

    /// Notes that a buffer with a [`crate::memory::Charge`] is this client's. Clients with little can exceed the limit, but only by as
    /// much again.
    pub fn hold_large_buffer(&self, bytes: usize) -> Holding {
        self.hold(&self.memory.large_buffers, bytes, self.memory.max().saturating_mul(2))
    }

    /// Whether its large requests take so little that they need not wait while others have used up the memory.
    pub fn has_little(&self) -> bool {
        self.memory.large_buffers.bytes_of(&self.client) <= self.memory.max() / LARGE_SHARE
    }

    /// Counts bytes that stay in memory until an answer is there. A client can make that take weeks, on thousands of connections.
    pub fn hold_waiting(&self, bytes: usize) -> Holding {
        self.hold(&self.memory.waiting, bytes, self.memory.max() / 2)
    }

    fn hold(&self, holdings: &'static Holdings, bytes: usize, bytes_max: usize) -> Holding {
        let (holding, closed) = holdings.take(&self.client, &self.close, bytes, bytes_max);
        self.memory.stalled.add(closed);
        holding
    }

    /// Counts an answer until the charge is dropped; `None`: it is too small to count.
    pub fn charge(&self, api: i16, bytes: usize) -> Option<AnswerCharge> {
        if bytes < COUNTED_BYTES_MIN {
            return None;
        }
        Some(AnswerCharge::new(self.memory, bytes, &self.close, &self.client, Some(api)))
    }
}

/// The memory of one unread answer.
#[derive(Debug)]
pub struct AnswerCharge {
    memory: &'static Memory,
    number: u64,
    /// `None`: it is on the gRPC port or an HTTP port.
    account: Option<Account>,
    _charge: Charge,
}

impl AnswerCharge {
    /// Counts an answer, and makes room for it. `close` ends its connection.
    pub(super) fn new(
        memory: &'static Memory,
        bytes: usize,
        close: &CancellationToken,
        client: &Asker,
        api: Option<i16>,
    ) -> Self {
        let account = api.map(|api| (client.clone(), api));
        let mut ledger = memory.ledger.lock();
        while ledger.bytes / 2 >= memory.max()
            && let Some(oldest) = ledger.make_room(memory.max())
        {
            memory.stalled.add(usize::from(!oldest.close.is_cancelled()));
            oldest.close.cancel();
        }
        let number = ledger.next_number;
        ledger.next_number += 1;
        ledger.bytes += bytes;
        ledger.usage.add(client, bytes);
        ledger.answers.insert(number, UnreadAnswer { client: client.clone(), bytes, close: close.clone() });
        if let Some(account) = &account {
            *ledger.counts.entry(account.clone()).or_default() += 1;
        }
        Self { memory, number, account, _charge: memory.charge_all(bytes) }
    }
}

impl Drop for AnswerCharge {
    fn drop(&mut self) {
        let mut ledger = self.memory.ledger.lock();
        ledger.remove(self.number);
        let Some(account) = &self.account else { return };
        match ledger.counts.get_mut(account) {
            Some(count) if *count > 1 => *count -= 1,
            _ => {
                ledger.counts.remove(account);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BYTES_MAX: usize = 100_000;

    fn recipients<const COUNT: usize>(hosts: [u8; COUNT]) -> [Recipient; COUNT] {
        let memory: &'static Memory = Box::leak(Box::default());
        memory.set_max(BYTES_MAX);
        let user = Principal::anonymous();
        hosts.map(|host| Recipient::new(memory, &user, [10, 0, 0, host].into(), CancellationToken::new()))
    }

    #[test]
    fn only_the_client_that_has_not_read_such_an_answer_waits() {
        let [greedy, same, other] = recipients([1, 1, 2]);
        let first = greedy.charge(15, BYTES_MAX / 2);
        assert!(!same.must_wait(15), "there is memory left");
        let second = greedy.charge(15, 5 * BYTES_MAX);
        drop(first);
        assert_eq!([same.must_wait(15), same.must_wait(3), other.must_wait(15)], [true, false, false]);
        assert!(!greedy.memory.is_full_of_requests(), "others can still send large requests");
        drop(second);
        let ledger = greedy.memory.ledger.lock();
        assert_eq!(
            (greedy.memory.held(), ledger.bytes, ledger.answers.len(), ledger.counts.len()),
            (0, 0, 0, 0)
        );
    }

    #[test]
    fn at_twice_the_limit_the_oldest_answers_make_room() {
        let all = recipients([1, 2, 3, 4]);
        let held = all.each_ref().map(|one| one.charge(15, BYTES_MAX));
        assert!(all[3].charge(3, COUNTED_BYTES_MIN - 1).is_none());
        assert_eq!(all.each_ref().map(|one| one.close.is_cancelled()), [true, true, false, false]);
        drop(held);
        assert_eq!((all[0].memory.held(), all[0].memory.ledger.lock().bytes), (0, 0));
    }

    #[test]
    fn a_user_with_unread_answers_at_many_addresses_makes_room_first() {
        let [bob] = recipients([1]);
        let eve = |host| {
            Recipient::new(
                bob.memory,
                &Principal::user("eve"),
                [10, 0, 0, host].into(),
                CancellationToken::new(),
            )
        };
        let of_eve: Vec<_> = (0..20).map(eve).collect();
        let held: Vec<_> =
            [&bob].into_iter().chain(&of_eve).map(|one| one.charge(15, BYTES_MAX / 5)).collect();
        assert!(!bob.close.is_cancelled() && of_eve[0].close.is_cancelled());
        drop(held);
        assert!(bob.memory.ledger.lock().usage.is_empty());
    }
}
