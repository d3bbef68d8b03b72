//! Limits of groups and their members that no setting changes.

/// Groups of one coordinator partition that are kept in memory. One more is refused with POLICY_VIOLATION.
pub const GROUPS_MAX: usize = 1_000_000;
/// Members of one group, whatever `group.max.size` says.
pub const MEMBERS_PER_GROUP_MAX: usize = 100_000;
/// Member ids of one group that were handed out and not used yet; each lives for one session timeout.
pub const PENDING_MEMBERS_PER_GROUP_MAX: usize = 10_000;
/// Bytes of a group's id. A group with a longer one is not made: INVALID_GROUP_ID. Each record about the group repeats its id.
pub const GROUP_ID_BYTES_MAX: usize = 8_192;
/// Bytes of a classic group's protocol type, such as `consumer`. A longer one is refused with INVALID_REQUEST. An empty group keeps its
/// type, so the type must fit into the fixed estimate for a group.
pub const PROTOCOL_TYPE_BYTES_MAX: usize = 255;
/// Protocols of one member. One more is refused with INVALID_REQUEST.
pub const MEMBER_PROTOCOLS_MAX: usize = 100;
/// Estimated memory for all members of one classic group. One that would need more is refused with GROUP_MAX_SIZE_REACHED: a record about the
/// group has what all members told.
pub const GROUP_MEMBERS_BYTES_MAX: usize = 32 << 20;
/// Bytes of names and metadata of all protocols of one member. One more is refused with INVALID_REQUEST.
pub const MEMBER_PROTOCOLS_BYTES_MAX: usize = 1 << 20;
/// Bytes of all texts that a member of a consumer group tells. One more is refused with INVALID_REQUEST.
pub const MEMBER_TEXTS_BYTES_MAX: usize = 1 << 20;
/// Patterns of one consumer group; each is matched against every topic. One more is refused with INVALID_REQUEST.
pub const PATTERNS_PER_GROUP_MAX: usize = 1_000;
/// How long a new member's JoinGroup may wait: it cannot send heartbeats yet, so nothing else tells that it is gone.
pub const NEW_MEMBER_JOIN_TIMEOUT_MS: u64 = 5 * 60 * 1000;
