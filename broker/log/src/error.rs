//! The errors of a log.

use std::io;
use std::path::{Path, PathBuf};

use ottla_files::{Fault, FileError};
use ottla_ids::{LeaderEpoch, Offset};
use ottla_wire::error_code::ErrorCode;

use crate::segment_file::ToPath;

/// An operation on a log, or on a log directory, that failed.
#[derive(Debug, thiserror::Error)]
pub enum LogError {
    /// A file operation failed.
    #[error("{operation} {path}: {source}", path = path.display())]
    Io {
        /// What was tried.
        operation: &'static str,
        /// On which file.
        path: PathBuf,
        /// What the system said.
        source: io::Error,
    },
    /// Bytes that are not what they must be.
    #[error("{path} at byte {position}: {reason}", path = path.display())]
    Corrupt {
        /// Which file.
        path: PathBuf,
        /// Where.
        position: u64,
        /// What is wrong.
        reason: String,
    },
    /// Records from elsewhere that are no whole, sound batches. Nothing of them was written.
    #[error("the records are damaged at byte {position}: {reason}")]
    Malformed {
        /// Where, in what came.
        position: usize,
        /// What is wrong.
        reason: String,
    },
    /// What was on disk is lost or damaged: to cut the log there would lose records that may have been acknowledged.
    #[error("{path} is damaged at offset {offset}, although everything before offset {recovery_point} was on disk: {reason}", path = path.display())]
    Damaged {
        /// The log's directory.
        path: PathBuf,
        /// The first offset that cannot be read.
        offset: Offset,
        /// Up to here the log was synced.
        recovery_point: Offset,
        /// What was found there.
        reason: String,
    },
    /// A change of several files was interrupted, or a sync has failed. We do not know what is on disk, so the log must be
    /// reopened, if that is possible at all.
    #[error("{path} cannot continue: {reason}", path = path.display())]
    Unusable {
        /// The log's directory.
        path: PathBuf,
        /// What has failed.
        reason: String,
        /// And why.
        fault: Fault,
    },
    /// Outside of what the log has.
    #[error("the offset is not between {start} and {end}")]
    OffsetOutOfRange {
        /// First offset.
        start: Offset,
        /// Next offset.
        end: Offset,
    },
    /// Records that do not continue the log.
    #[error("the records begin at offset {found}, but the log ends at {expected}")]
    NotContiguous {
        /// The log's end.
        expected: Offset,
        /// What came.
        found: Offset,
    },
    /// Records of an earlier leader behind those of a later one.
    #[error("records from leader epoch {found} arrived after records from epoch {last}")]
    EpochWentBack {
        /// The log's.
        last: LeaderEpoch,
        /// What came.
        found: LeaderEpoch,
    },
    /// An idempotent producer's sequence has a gap, or goes back.
    #[error("producer {producer_id}: sequence {found} does not follow {last}")]
    OutOfOrderSequence {
        /// The producer.
        producer_id: i64,
        /// The last sequence of the log.
        last: i32,
        /// What came.
        found: i32,
    },
    /// A producer that has been replaced.
    #[error("producer {producer_id}: epoch {found} is older than {current}")]
    ProducerFenced {
        /// The producer.
        producer_id: i64,
        /// The epoch that counts.
        current: i16,
        /// What came.
        found: i16,
    },
    /// A record that does not belong to the transaction that is open here.
    #[error(
        "producer {producer_id} has an open transaction in this partition, but sent records that are not \
             part of it"
    )]
    OutsideOfTransaction {
        /// The producer.
        producer_id: i64,
    },
    /// A marker of a coordinator that has been replaced.
    #[error("producer {producer_id}: coordinator epoch {found} is older than {current}")]
    CoordinatorFenced {
        /// The producer.
        producer_id: i64,
        /// The epoch that counts.
        current: i32,
        /// What came.
        found: i32,
    },
    /// A batch is larger than a segment may be.
    #[error("{bytes} bytes do not fit into a segment of at most {limit} bytes")]
    TooLarge {
        /// How long it is.
        bytes: usize,
        /// `segment.bytes`.
        limit: usize,
    },
    /// A directory belongs to somebody else.
    #[error("{0}")]
    Foreign(String),
}

impl LogError {
    /// Says which file an operation failed at.
    pub fn io(operation: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Self {
        move |source| Self::Io { operation, path: path.to_owned(), source }
    }

    /// As [`Self::io`], of a file whose name is only made when it is needed.
    pub(crate) fn io_at<P: ToPath + ?Sized>(
        operation: &'static str,
        file: &P,
    ) -> impl FnOnce(io::Error) -> Self {
        move |source| Self::Io { operation, path: file.to_path().into_owned(), source }
    }

    pub(crate) fn corrupt(path: &Path, position: u64, reason: impl Into<String>) -> Self {
        Self::Corrupt { path: path.to_owned(), position, reason: reason.into() }
    }

    /// The file or directory that it is about.
    pub fn path(&self) -> Option<&Path> {
        match self {
            Self::Io { path, .. }
            | Self::Corrupt { path, .. }
            | Self::Damaged { path, .. }
            | Self::Unusable { path, .. } => Some(path),
            _ => None,
        }
    }

    /// What a failed file operation says of the disk.
    pub(crate) fn fault(&self) -> Option<Fault> {
        match self {
            Self::Io { source, .. } => Some(Fault::of(source)),
            Self::Unusable { fault, .. } => Some(*fault),
            _ => None,
        }
    }

    /// The disk is full: writing may go on when there is room.
    pub fn is_no_space(&self) -> bool {
        self.is_passing() && self.fault() == Some(Fault::Full)
    }

    /// The disk is full, or the process has too many files open: the log is as it was, and the same may succeed later.
    pub fn is_passing(&self) -> bool {
        matches!(self, Self::Io { .. }) && self.fault().is_some_and(Fault::is_passing)
    }

    /// The disk or a file on it, not the request, is at fault.
    pub fn is_storage_fault(&self) -> bool {
        matches!(self, Self::Io { .. } | Self::Corrupt { .. } | Self::Damaged { .. } | Self::Unusable { .. })
    }

    /// The disk itself has failed, so no other file on it can be trusted either. A file that is missing or contains invalid bytes
    /// says nothing about other files.
    pub fn is_disk_fault(&self) -> bool {
        self.fault() == Some(Fault::Disk)
    }

    /// The log cannot go on.
    pub fn is_fatal(&self) -> bool {
        self.is_storage_fault() && !self.is_passing()
    }

    /// The log cannot continue, but opening it again may help: somebody changed one of its files, or a file could not be opened at
    /// the wrong moment. This is not true after a sync that failed because of the disk or a lack of space: the operating system may
    /// have dropped data that it could not write and still show it.
    pub fn can_be_opened_again(&self) -> bool {
        matches!(self.fault(), Some(Fault::File | Fault::Limit))
    }

    /// Kafka's code.
    pub fn code(&self) -> ErrorCode {
        match self {
            Self::Io { .. }
            | Self::Corrupt { .. }
            | Self::Damaged { .. }
            | Self::Unusable { .. }
            | Self::Foreign(_) => ErrorCode::KafkaStorageError,
            Self::Malformed { .. } => ErrorCode::CorruptMessage,
            Self::OffsetOutOfRange { .. } => ErrorCode::OffsetOutOfRange,
            Self::NotContiguous { .. } | Self::EpochWentBack { .. } => ErrorCode::UnknownServerError,
            Self::OutOfOrderSequence { .. } => ErrorCode::OutOfOrderSequenceNumber,
            Self::ProducerFenced { .. } => ErrorCode::InvalidProducerEpoch,
            Self::OutsideOfTransaction { .. } => ErrorCode::InvalidTxnState,
            Self::CoordinatorFenced { .. } => ErrorCode::TransactionCoordinatorFenced,
            Self::TooLarge { .. } => ErrorCode::RecordListTooLarge,
        }
    }
}

impl From<FileError> for LogError {
    fn from(FileError { operation, path, source }: FileError) -> Self {
        Self::Io { operation, path, source }
    }
}
