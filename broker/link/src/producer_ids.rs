//! Hands out producer ids from blocks that the controller allocates. No id is ever used twice, whatever crashes.
//!
//! Nobody can guess an id that was not handed out yet. As in Kafka, a partition accepts whatever producer id a client with the Write
//! permission sends. Such a client could use the ids of later producers before them, with a high epoch, and the partition would then
//! refuse the real producers. The brokers cannot refuse ids that this cluster has not handed out: if a cluster is restored from a
//! backup, or replaced by another one, producers that are still running continue with the ids that they have.

use ottla_proto::controller as proto;
use parking_lot::Mutex;
use tokio::sync::Mutex as AsyncMutex;

use crate::{ControllerClient, SubmitError};

/// The number in the block takes these lower bits of an id and makes it unique. The bits above them are random. A cluster that was
/// adopted from Kafka can begin at 2^40.
const NUMBER_BITS: u32 = 41;

/// The producer id of a number. Numbers that take more bits, after a trillion producers, are their own ids, as in Kafka.
fn id_of(number: i64, random: u64) -> i64 {
    let free_bits = i64::try_from(random >> (NUMBER_BITS + 1)).unwrap_or(0);
    if number >> NUMBER_BITS == 0 { number | (free_bits << NUMBER_BITS) } else { number }
}

/// The ids of the current block that are not used yet.
#[derive(Debug, Default)]
struct Block {
    next: i64,
    end: i64,
}

impl Block {
    fn take(&mut self) -> Option<i64> {
        (self.next < self.end).then(|| {
            self.next += 1;
            id_of(self.next - 1, rand::random())
        })
    }
}

/// A broker's supply of producer ids.
pub struct ProducerIds {
    block: Mutex<Block>,
    /// One request to the controller at a time; the others wait and find the new block.
    refill: AsyncMutex<()>,
    controller: ControllerClient,
    broker_id: i32,
}

impl ProducerIds {
    /// An empty supply: the first id asks for the first block.
    pub fn new(controller: ControllerClient, broker_id: i32) -> Self {
        Self { block: Mutex::default(), refill: AsyncMutex::new(()), controller, broker_id }
    }

    /// A producer id that nobody has had. `broker_epoch` is this broker's current one.
    pub async fn next(&self, broker_epoch: i64) -> Result<i64, SubmitError> {
        loop {
            if let Some(id) = self.take() {
                return Ok(id);
            }
            let _one = self.refill.lock().await;
            if let Some(id) = self.take() {
                return Ok(id);
            }
            let command = proto::AllocateProducerIds { broker_id: self.broker_id, broker_epoch };
            let new = self.controller.submit(command, ControllerClient::PATIENCE).await?.reply;
            let end = new.first_producer_id + i64::from(new.count);
            *self.block.lock() = Block { next: new.first_producer_id, end };
        }
    }

    fn take(&self) -> Option<i64> {
        self.block.lock().take()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::*;

    #[test]
    fn ids_are_unique_and_cannot_be_guessed() {
        for random in [0, 1, u64::MAX / 3, u64::MAX] {
            for number in [0, 1, 999, (1 << NUMBER_BITS) - 1] {
                let id = id_of(number, random);
                assert!(id >= 0);
                assert_eq!(id & ((1 << NUMBER_BITS) - 1), number, "two numbers never have the same id");
            }
            assert_eq!(id_of(1 << NUMBER_BITS, random), 1 << NUMBER_BITS);
        }
        let mut block = Block { next: 5, end: 105 };
        let free_bits: HashSet<i64> =
            std::iter::from_fn(|| block.take()).map(|id| id >> NUMBER_BITS).collect();
        assert!(free_bits.len() > 90, "each id has its own random bits: {free_bits:?}");
    }
}
