//! Estimates the memory that groups need for their members, so that the caller can limit it.
//!
//! Most of what a member sends is stored twice: as the leader uses it, and as the log has it.

use ottla_wire::error_code::ErrorCode;
use ottla_wire::text::Text;

use crate::refusal::Refusal;

/// A member without what it sent: its places in maps and timers.
pub(crate) const MEMBER_BYTES: usize = 1_024;
/// A partition or task that is assigned to a member: its places in the target, in what the member has, and among the owners.
pub(crate) const ASSIGNED_BYTES: usize = 256;
/// The number of a partition in a set, as the leader and the log have it.
const NUMBER_BYTES: usize = 32;
/// A text without its bytes: two allocations and two places in a map.
const TEXT_BYTES: usize = 128;

/// Whether a check may count everything in a group of this size again. If it did that for large groups too, the time to fill one would
/// grow with the square of its size.
pub(crate) fn is_small(bytes: usize) -> bool {
    bytes <= 32 << 10
}

/// Texts that have so many bytes together.
pub(crate) fn of_texts(count: usize, bytes: usize) -> usize {
    count * TEXT_BYTES + 2 * bytes
}

/// One text, or other bytes that a member sent; nothing if it is empty.
pub(crate) fn of_bytes(bytes: &[u8]) -> usize {
    if bytes.is_empty() { 0 } else { of_texts(1, bytes.len()) }
}

/// Numbers of partitions, in sets of these sizes.
pub(crate) fn of_numbers(counts: impl Iterator<Item = usize>) -> usize {
    counts.map(|count| TEXT_BYTES + count * NUMBER_BYTES).sum()
}

/// Each of these texts.
pub(crate) fn of_all<'a>(texts: impl IntoIterator<Item = &'a Text>) -> usize {
    texts.into_iter().map(|text| of_bytes(text.as_bytes())).sum()
}

/// The set of a classic group's topics. The bytes of their names count with the members, and so do the first few places.
pub(crate) fn of_subscribed_topics(count: usize) -> usize {
    of_texts(count.saturating_sub(MEMBER_BYTES / TEXT_BYTES), 0)
}

/// What a member told, with its id, which several records repeat; nothing if it has told nothing yet.
pub(crate) fn of_member(member_id: &Text, told: usize) -> usize {
    if told == 0 { 0 } else { told + 2 * of_bytes(member_id.as_bytes()) }
}

/// A group without its id: what the log has of it, what the leader knows of it, and the first node of each of its maps.
const GROUP_BYTES: usize = 4_096;
/// A committed offset without its texts: its place in the map, and the allocations of its key.
const OFFSET_BYTES: usize = 256;

/// How often a byte of a group's or transaction's id counts. It is stored more than once, and the answer to each client that lists all
/// ids has another copy: this bounds the size of these answers to an eighth of the limit.
const ID_COPIES: usize = 8;

/// The id of a group or of a transactional producer.
pub(crate) fn of_id(id: &str) -> usize {
    ID_COPIES * id.len()
}

/// A group without members and offsets.
pub(crate) fn of_group(id: &str) -> usize {
    GROUP_BYTES + of_id(id)
}

/// An offset that a group has committed for a partition of a topic. Its record and its tombstone repeat the group's id.
pub(crate) fn of_offset(group_id: &str, topic: &str, metadata: &str) -> usize {
    OFFSET_BYTES + group_id.len() + topic.len() + metadata.len()
}

/// Offsets that are being committed, whose records have so many bytes together.
pub(crate) fn of_committing(count: usize, bytes: usize) -> usize {
    count * OFFSET_BYTES + bytes
}

/// The number of partitions or tasks in a group's last target assignment. They count from the moment of the assignment, because members
/// take them later without asking. Those of a member that left count until the next assignment, so the others can always take them over.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Reserved(pub(crate) usize);

impl Reserved {
    /// How long a group whose target has so many partitions waits for its next assignment, whatever its settings say. The other groups of
    /// the coordinator wait while it is computed, so a large group must not get one for each member that joins.
    pub(crate) fn pause_ms(self) -> i64 {
        const SMALL_MAX: usize = 10_000;
        const PER_MS: usize = 50;
        i64::try_from(self.0.saturating_sub(SMALL_MAX) / PER_MS).unwrap_or(i64::MAX)
    }

    /// Bytes for those that no member has. `owned`: how many the members have.
    pub(crate) fn unused_bytes(self, owned: usize) -> usize {
        self.0.saturating_sub(owned) * ASSIGNED_BYTES
    }

    /// Whether there is memory for a target with `wanted` partitions or tasks. What members still have of earlier targets needs room too:
    /// otherwise they could collect one target after the other.
    pub(crate) fn has_room(self, wanted: usize, owned: usize, left_bytes: usize) -> bool {
        wanted.saturating_sub(self.0) + owned.saturating_sub(self.0) <= left_bytes / ASSIGNED_BYTES
    }
}

/// Refuses what a member tells if that needs more memory than is left. `before`: what it has told until now, if it is a member;
/// with no more than that, it can always go on.
pub(crate) fn check(
    member_id: &Text,
    before: Option<usize>,
    after: usize,
    left: usize,
) -> Result<(), Refusal> {
    let before = before.map_or(0, |before| MEMBER_BYTES + of_member(member_id, before));
    let after = MEMBER_BYTES + of_member(member_id, after);
    if after.saturating_sub(before) <= left {
        return Ok(());
    }
    Err(used_up())
}

/// What a new member hears if there is no memory for it.
pub(crate) fn used_up() -> Refusal {
    let message = "The coordinator has no memory left for group members (ottla.group.memory.bytes).";
    Refusal::new(ErrorCode::CoordinatorNotAvailable, message)
}
