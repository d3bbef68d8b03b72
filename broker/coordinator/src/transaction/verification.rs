//! What a client is told when the coordinator does not confirm that its transaction has a partition (KIP-890 part 1).
//! `broker/replica/src/verification.rs` has the side of the partition's leader.

use ottla_wire::error_code::ErrorCode;

/// The first Produce that knows TRANSACTION_ABORTABLE.
const PRODUCE_WITH_ABORTABLE: i16 = 11;
/// The first Produce of transactions version 2.
const PRODUCE_OF_VERSION_2: i16 = 12;
/// The first TxnOffsetCommit that knows TRANSACTION_ABORTABLE.
const TXN_OFFSET_COMMIT_WITH_ABORTABLE: i16 = 4;
/// The first TxnOffsetCommit of transactions version 2.
const TXN_OFFSET_COMMIT_OF_VERSION_2: i16 = 5;

/// What a producer is told when the coordinator's answer was this error (or it gave none: NETWORK_EXCEPTION). Older
/// clients repeat a Produce on NOT_ENOUGH_REPLICAS, and know neither abortable transactions nor PRODUCER_FENCED there.
pub fn error_for_produce(error: ErrorCode, version: i16) -> ErrorCode {
    match error {
        ErrorCode::ProducerFenced => ErrorCode::InvalidProducerEpoch,
        ErrorCode::TransactionAbortable if version < PRODUCE_WITH_ABORTABLE => ErrorCode::InvalidTxnState,
        ErrorCode::ConcurrentTransactions if version >= PRODUCE_OF_VERSION_2 => error,
        ErrorCode::ConcurrentTransactions
        | ErrorCode::NetworkException
        | ErrorCode::CoordinatorLoadInProgress
        | ErrorCode::CoordinatorNotAvailable
        | ErrorCode::NotCoordinator => ErrorCode::NotEnoughReplicas,
        other => other,
    }
}

/// As [`error_for_produce`], for the partitions of a TxnOffsetCommit. NOT_COORDINATOR would be taken for the group's.
pub fn error_for_txn_offset_commit(error: ErrorCode, version: i16) -> ErrorCode {
    match error {
        ErrorCode::ProducerFenced => ErrorCode::InvalidProducerEpoch,
        ErrorCode::TransactionAbortable if version < TXN_OFFSET_COMMIT_WITH_ABORTABLE => {
            ErrorCode::InvalidTxnState
        }
        ErrorCode::ConcurrentTransactions if version >= TXN_OFFSET_COMMIT_OF_VERSION_2 => error,
        ErrorCode::ConcurrentTransactions
        | ErrorCode::NetworkException
        | ErrorCode::CoordinatorNotAvailable
        | ErrorCode::NotCoordinator => ErrorCode::CoordinatorLoadInProgress,
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_are_told_what_their_version_understands() {
        let abortable = ErrorCode::TransactionAbortable;
        assert_eq!(error_for_produce(abortable, 10), ErrorCode::InvalidTxnState);
        assert_eq!(error_for_produce(abortable, 11), abortable);
        assert_eq!(error_for_txn_offset_commit(abortable, 3), ErrorCode::InvalidTxnState);
        assert_eq!(error_for_txn_offset_commit(abortable, 4), abortable);
        let concurrent = ErrorCode::ConcurrentTransactions;
        assert_eq!(error_for_produce(concurrent, 11), ErrorCode::NotEnoughReplicas);
        assert_eq!(error_for_produce(concurrent, 12), concurrent);
        assert_eq!(error_for_txn_offset_commit(concurrent, 4), ErrorCode::CoordinatorLoadInProgress);
        assert_eq!(error_for_txn_offset_commit(concurrent, 5), concurrent);
        for version in 0..=12 {
            let (fenced, epoch) = (ErrorCode::ProducerFenced, ErrorCode::InvalidProducerEpoch);
            let mapping = ErrorCode::InvalidProducerIdMapping;
            assert_eq!(
                (error_for_produce(fenced, version), error_for_produce(mapping, version)),
                (epoch, mapping)
            );
            assert_eq!(error_for_txn_offset_commit(fenced, version), epoch);
            assert_eq!(error_for_txn_offset_commit(mapping, version), mapping);
            assert!(error_for_produce(ErrorCode::NotCoordinator, version).is_retriable());
            assert!(error_for_txn_offset_commit(ErrorCode::NetworkException, version).is_retriable());
        }
    }
}
