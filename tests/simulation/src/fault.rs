//! Rules that a test can turn off, to prove that the checkers notice.
//!
//! Most are noticed by the exploration (`exhaustive`) or by simulated clusters (`cluster`). For faults that need a long history,
//! there is a written one (`exhaustive/histories.rs`) and an ambush (`cluster/scripts.rs`). One of them loses nothing: without leases
//! (`NoLease`), a leader that was replaced and does not know it can still acknowledge records that its followers, which do not
//! know it either, fetch from it. One of those followers leads next and has the records. In this case, I44 fails.

use ottla_link::simulation::Rule;

/// A fault that a test builds in.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Hash)]
pub enum Fault {
    /// All rules hold.
    #[default]
    None,
    /// A new follower cuts its log at its high watermark, as Kafka did before KIP-101.
    CutAtWatermark,
    /// A leader does not look whether the follower's history is its own.
    NoDivergence,
    /// A fetch counts whatever leader epoch it was made under.
    NoEpochCheck,
    /// A fetch counts as if the follower had what it is about to be sent.
    CountsWhatIsSent,
    /// A leader continues after its lease has ended.
    NoLease,
    /// A leader moves the high watermark whatever `min.insync.replicas` is.
    NoMinimum,
    /// A leader takes its own proposal for accepted.
    NoController,
    /// A proposal does not say which incarnation of a follower it means (KIP-903).
    NoBrokerEpoch,
    /// A broker says that it was shut down cleanly whatever happened (KIP-966).
    AlwaysClean,
    /// The controller takes a proposal for its own latest state (no compare-and-set).
    NoPartitionEpoch,
    /// `flush.messages=1` is not followed.
    NoSync,
    /// The controller lets anyone lead.
    UncleanElection,
    /// Who was complete when its process ended is believed to be so when it is back.
    BelievesReturned,
    /// A leader appends records of transactions without asking the coordinator (KIP-890).
    NoVerification,
    /// A marker counts whatever epoch it has.
    NoMarkerEpoch,
    /// Readers of committed records are given all below the high watermark.
    ReadsUnstable,
    /// A coordinator says, and has done, what it decided before that is committed.
    DecidesAlone,
    /// A coordinator leads before what it has loaded is committed.
    LoadsUncommitted,
    /// A leader refuses a marker that it has already, before that one is committed.
    RefusesEarly,
    /// A group coordinator tells committed offsets whatever its lease is.
    AnswersWithoutLease,
    /// A leader commits although the one before it may still answer.
    NoHandover,
    /// A start takes a directory for the replica of its name, whatever topic id is in it.
    ServesByName,
    /// A start judges what is on disk by an image that is older than its registration.
    BelievesOldImages,
    /// A start leaves the replicas where they are that the broker should not have.
    LeavesStrays,
    /// Of two directories of a replica a start takes the first.
    ServesAnyCopy,
    /// A new replica is made where a crash has left something.
    MakesNoWay,
    /// A new replica is made while a checkpoint has the offsets of an earlier topic of its name.
    KeepsOldCheckpoints,
    /// A process that takes over a transactional id gets the producer and the epoch of the one before it.
    NoFencing,
    /// A record with a sequence of a transaction that is over is taken for a repetition.
    TakesForRepetition,
    /// The metadata has no `min.insync.replicas`, so each node uses the value in its own file.
    MinimumOfOwnFile,
    /// With `flush.messages=1`, a leader does not sync the records that it recovered after a crash.
    NoSyncAfterRecovery,
    /// Machines that lost power may be back before the replica that kept everything. This turns off no rule of the product, but a
    /// condition in `docs/guarantees.md`.
    CompleteReplicaIsLate,
    /// After a crash, a transaction that has ended counts as open until the high watermark moves.
    UnstableAfterCrash,
    /// A leader refuses a batch for a moment, and then calls the next one out of order.
    ForgetsRefusals,
    /// A leader that may have been replaced tells where the log ends.
    TellsEndWithoutLease,
}

impl Fault {
    /// Of replication.
    pub const ALL: [Self; 12] = [
        Self::CutAtWatermark,
        Self::NoDivergence,
        Self::NoEpochCheck,
        Self::CountsWhatIsSent,
        Self::NoLease,
        Self::NoMinimum,
        Self::NoController,
        Self::NoBrokerEpoch,
        Self::AlwaysClean,
        Self::NoPartitionEpoch,
        Self::NoSync,
        Self::UncleanElection,
    ];
    /// Of disks that lose things.
    pub const OF_DISKS: [Self; 3] =
        [Self::BelievesReturned, Self::CompleteReplicaIsLate, Self::NoSyncAfterRecovery];
    /// Of properties files that differ.
    pub const OF_PROPERTIES: [Self; 1] = [Self::MinimumOfOwnFile];
    /// Of transactions.
    pub const OF_TRANSACTIONS: [Self; 8] = [
        Self::NoVerification,
        Self::NoMarkerEpoch,
        Self::ReadsUnstable,
        Self::DecidesAlone,
        Self::LoadsUncommitted,
        Self::RefusesEarly,
        Self::NoFencing,
        Self::TakesForRepetition,
    ];

    /// Of groups.
    pub const OF_GROUPS: [Self; 2] = [Self::AnswersWithoutLease, Self::NoHandover];

    /// Rules for the files on disk when topics are created and deleted.
    pub const OF_ADMINISTRATORS: [Self; 6] = [
        Self::ServesByName,
        Self::BelievesOldImages,
        Self::LeavesStrays,
        Self::ServesAnyCopy,
        Self::MakesNoWay,
        Self::KeepsOldCheckpoints,
    ];

    /// Faults that brokers once had, in the code around the state machines.
    pub const MENDED: [Self; 3] =
        [Self::UnstableAfterCrash, Self::ForgetsRefusals, Self::TellsEndWithoutLease];

    /// The switch inside a broker that builds this fault in. `None`: the simulation does it from outside.
    pub fn broken_rule(self) -> Option<Rule> {
        Some(match self {
            Self::NoVerification => Rule::Verification,
            Self::ReadsUnstable => Rule::StableReads,
            Self::DecidesAlone => Rule::CommitBeforeReply,
            Self::LoadsUncommitted => Rule::CommitAfterLoad,
            Self::RefusesEarly => Rule::CommitBeforeRefusal,
            Self::AnswersWithoutLease => Rule::LeaseForAnswers,
            Self::NoSyncAfterRecovery => Rule::SyncAfterRecovery,
            Self::LeavesStrays => Rule::SetStraysAside,
            Self::ServesAnyCopy => Rule::ServeFullestCopy,
            Self::MakesNoWay => Rule::MakeWay,
            Self::KeepsOldCheckpoints => Rule::ForgetStaleNames,
            Self::UnstableAfterCrash => Rule::StableFromStart,
            Self::ForgetsRefusals => Rule::RefuseInOrder,
            Self::TellsEndWithoutLease => Rule::LeaseForEnds,
            _ => return None,
        })
    }

    /// All of them.
    pub fn all() -> impl Iterator<Item = Self> {
        let others = Self::OF_TRANSACTIONS.into_iter().chain(Self::OF_GROUPS).chain(Self::OF_ADMINISTRATORS);
        Self::ALL
            .into_iter()
            .chain(Self::OF_DISKS)
            .chain(Self::OF_PROPERTIES)
            .chain(others)
            .chain(Self::MENDED)
    }

    /// The fault of this name.
    pub fn of_name(name: &str) -> Option<Self> {
        Self::all().find(|fault| format!("{fault:?}") == name)
    }
}
