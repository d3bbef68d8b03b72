//! What clients can make a node hold, compute and wait for. `docs/http.md` lists the same limits for users.

use std::time::Duration;

/// Bytes of a request's body, of one document in a stream, and of the records that they become.
pub(crate) const BODY_BYTES_MAX: usize = 8 << 20;
/// Bytes of a body that contains no records.
pub(crate) const SETTINGS_BYTES_MAX: usize = 512 << 10;
/// Bytes of JSON in a key or value with a schema. Only these become a tree, which can be 70 times as large.
pub(crate) const TREE_TEXT_BYTES_MAX: usize = 1 << 20;
/// Records in a request of version 2, and in a response.
pub(crate) const RECORDS_MAX: usize = 10_000;
/// Records of a stream that are written together. The node reads no further until their answers have left.
pub(crate) const STREAM_RECORDS_MAX: usize = 500;
/// Headers of a record.
pub(crate) const HEADERS_MAX: usize = 1_000;
/// Bytes of a batch with more than one record: below the default of `max.message.bytes`.
pub(crate) const BATCH_BYTES_MAX: usize = 512 << 10;

/// Bytes of keys and values in a response. A first record that is larger is sent anyway.
pub(crate) const READ_BYTES_MAX: usize = 1 << 20;
/// A response ends with the record that makes its JSON longer than this.
pub(crate) const ANSWER_BYTES_MAX: usize = 4 << 20;
/// Bytes of a batch after decompression.
pub(crate) const UNPACKED_BYTES_MAX: u64 = 32 << 20;
/// Steps for decoding one key or value with its schema: about 32 MB.
pub(crate) const DECODE_STEPS_MAX: u64 = 1_000_000;
/// Different schemas in a response.
pub(crate) const SCHEMAS_MAX: usize = 32;
/// A response ends early if unpacking or decoding its records takes longer.
pub(crate) const TURN_MAX: Duration = Duration::from_millis(100);
/// Work that is linear in fewer bytes than this does not wait for a turn.
pub(crate) const QUICK_BYTES_MAX: usize = 32 << 10;

/// HTTP requests in progress on a node.
pub(crate) const REQUESTS_MAX: usize = 2_048;
/// And those of one user at one address.
pub(crate) const REQUESTS_PER_CLIENT_MAX: usize = 256;
/// Kafka requests in flight from a node; each takes a connection. Each consumer instance can have one more, to stay in its group.
pub(crate) const RELAYS_MAX: usize = 1_024;
/// And those of one user at one address.
pub(crate) const RELAYS_PER_CLIENT_MAX: usize = 128;
/// Bytes that users share for large requests, even if `ottla.network.memory.bytes` is less: the largest must fit into a user's part.
pub(crate) const MEMORY_BYTES_MIN: usize = 128 << 20;
/// Users or clients that a node remembers before it forgets the idle ones.
pub(crate) const CLIENTS_KEPT: usize = 1_000;
/// Producer IDs that are kept for a user's next requests.
pub(crate) const IDLE_PRODUCERS_MAX: usize = REQUESTS_PER_CLIENT_MAX;
/// Sequence numbers that these remember together: one for each partition that a producer has written to.
pub(crate) const SEQUENCES_MAX: usize = 100_000;

/// One user gets this part of `ottla.rest.consumers.max`: a quarter.
pub(crate) const CONSUMERS_PER_USER_DIVISOR: usize = 4;
/// Topics in a subscription.
pub(crate) const TOPICS_MAX: usize = 1_000;
/// Partitions of a consumer instance, and topics of a group that it leads.
pub(crate) const PARTITIONS_MAX: usize = 4_096;
/// Bytes of all subscriptions in a group that an instance leads, and of an assignment.
pub(crate) const GROUP_BYTES_MAX: usize = 1 << 20;
/// Settings of a new topic.
pub(crate) const CONFIGS_MAX: usize = 200;
/// Bytes in the name of a topic, a group or an instance.
pub(crate) const NAME_BYTES_MAX: usize = 255;
/// Bytes of a subject, which the answer to each record of a stream repeats.
pub(crate) const SUBJECT_BYTES_MAX: usize = 1_024;
/// Bytes of a topic pattern.
pub(crate) const PATTERN_BYTES_MAX: usize = 4_096;
/// Characters of an error message, which may quote the client.
pub(crate) const MESSAGE_CHARACTERS_MAX: usize = 400;

/// How long a body may take to arrive, and how long a request waits for leaders, coordinators, quotas or records.
pub(crate) const PATIENCE: Duration = Duration::from_secs(30);
/// How long a stream may be silent between two records. A little later, the port would close it without a word.
pub(crate) const STREAM_IDLE_MAX: Duration = Duration::from_secs(60);
/// How long a Kafka request goes on when nobody waits for its response any more. That is enough for a fetch that waits for records.
pub(crate) const ABANDONED_MAX: Duration = Duration::from_secs(2);
/// The pause before a Kafka request is sent again.
pub(crate) const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// How long requests and consumer instances can delay a node that stops.
pub(crate) const STOP_GRACE: Duration = Duration::from_secs(2);
