//! Finds the requests that can take a while. They wait for a turn, and then run beside the workers.

use std::sync::LazyLock;

use bytes::Bytes;
use ottla_security::turns::{Asker, Turn, Turns};
use ottla_wire::api::ApiKey;
use ottla_wire::decode::{DecodeError, Decoded, Decoder};
use ottla_wire::header::RequestHeader;
use ottla_wire::messages::{FetchRequest, Message, ProduceRequest};

/// A request of this size can have enough items to take a while.
const LARGE_BYTES: usize = 32 * 1024;
/// Ordinary clients send Produce and Fetch requests of that size all the time. These are large with more topics, partitions and tagged fields than this.
const STEADY_ITEMS_MAX: usize = 5_000;
/// Or from this size on.
const LARGE_STEADY_BYTES: usize = 8 << 20;

/// However short these requests are, they can go over hundreds of thousands of entries that a client has made.
const LISTS: [ApiKey; 4] =
    [ApiKey::ListTransactions, ApiKey::DescribeTransactions, ApiKey::DescribeProducers, ApiKey::ListGroups];

pub(super) fn is_of(frame: &[u8], api: ApiKey) -> bool {
    frame.starts_with(&api.code().to_be_bytes())
}

/// Whether a request needs a turn. A follower's first Fetch lists all its partitions, and must not wait behind clients.
pub(super) fn is_large(frame: &Bytes, may_replicate: impl FnOnce() -> bool) -> bool {
    if !(LARGE_BYTES..LARGE_STEADY_BYTES).contains(&frame.len()) {
        frame.len() >= LARGE_BYTES || LISTS.iter().any(|api| is_of(frame, *api))
    } else if is_of(frame, ApiKey::Produce) {
        has_many_items::<ProduceRequest>(frame)
    } else if is_of(frame, ApiKey::Fetch) {
        !may_replicate() && has_many_items::<FetchRequest>(frame)
    } else {
        true
    }
}

/// This skips the records, and stops at the first array that is too long.
fn has_many_items<M: Message>(frame: &Bytes) -> bool {
    let mut decoder = Decoder::new(frame.clone()).with_items_max(STEADY_ITEMS_MAX).with_tags_as_items();
    let decoded: Decoded<M> =
        RequestHeader::decode(&mut decoder).and_then(|header| M::decode(&mut decoder, header.api_version));
    matches!(decoded, Err(DecodeError::TooManyItems(_)))
}

/// Waits until it is a large request's turn: half of the cores work on them at most, and each client has one turn at a time.
pub(super) async fn large_turn(asker: Asker) -> Option<Turn> {
    static TURNS: LazyLock<Turns> = LazyLock::new(|| {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        Turns::new((cores / 2).max(1), 1)
    });
    // They are never closed.
    TURNS.take(&asker).await.ok()
}

#[cfg(test)]
mod tests {
    use ottla_wire::encode::{Encoder, Records};
    use ottla_wire::messages::{fetch_request, produce_request};

    use super::*;

    fn frame(api: ApiKey, request: &impl Message) -> Bytes {
        const VERSION: i16 = 7;
        let mut encoder = Encoder::new();
        // The header, with correlation ID 1 and no client ID.
        for number in [api.code(), VERSION, 0, 1, -1] {
            encoder.i16(number);
        }
        request.encode(&mut encoder, VERSION).unwrap();
        encoder.finish().into_bytes()
    }

    fn produce(partitions: usize, record_bytes: usize) -> Bytes {
        let records = Some(Records::Bytes(vec![0; record_bytes].into()));
        let partition_data = vec![produce_request::PartitionData { index: 0, records }; partitions];
        let topic_data = vec![produce_request::TopicData { partition_data, ..Default::default() }];
        frame(ApiKey::Produce, &ProduceRequest { topic_data, ..Default::default() })
    }

    fn fetch(partitions: usize) -> Bytes {
        let partitions = vec![fetch_request::Partition::default(); partitions];
        let topics = vec![fetch_request::Topic { partitions, ..Default::default() }];
        frame(ApiKey::Fetch, &FetchRequest { topics, ..Default::default() })
    }

    #[test]
    fn many_tagged_fields_make_a_request_large_but_do_not_count_against_the_limit_for_items() {
        const TAGS: u16 = 9_000;
        let two_bytes =
            |number: u16| [u8::try_from(number % 128).unwrap() + 128, u8::try_from(number / 128).unwrap()];
        // The header of Produce 9, with correlation ID 1 and no client ID. Each tagged field has one byte.
        let mut frame = [ApiKey::Produce.code(), 9, 0, 1, -1].map(i16::to_be_bytes).concat();
        frame.extend(two_bytes(TAGS));
        frame.extend((128..128 + TAGS).flat_map(|tag| two_bytes(tag).into_iter().chain([1, 0])));
        let frame = Bytes::from(frame);
        assert!(is_large(&frame, || false));
        assert!(RequestHeader::decode(&mut Decoder::new(frame).with_items_max(1)).is_ok());
    }

    #[test]
    fn many_partitions_make_a_request_large_but_ordinary_records_do_not() {
        let of_client = |frame: Bytes| is_large(&frame, || false);
        assert!(
            !of_client(produce(1, 1 << 20)) && !of_client(produce(3_000, 300)) && !of_client(fetch(3_000))
        );
        assert!(of_client(produce(10_000, 0)) && of_client(fetch(10_000)) && of_client(produce(1, 9 << 20)));
        assert!(!is_large(&fetch(100_000), || true) && is_large(&produce(10_000, 0), || true));
    }

    #[test]
    fn a_short_request_for_a_long_list_is_large() {
        let short = |api: ApiKey| Bytes::from([api.code(), 0, 0, 1, -1].map(i16::to_be_bytes).concat());
        assert!(is_large(&short(ApiKey::ListTransactions), || false));
        assert!(!is_large(&short(ApiKey::EndTxn), || false));
    }
}
