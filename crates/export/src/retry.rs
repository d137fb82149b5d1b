//! Classifies errors from the target, and decides where an export resumes. This module reads no clock.

use crate::progress::Failure;
use rdkafka::error::{KafkaError, RDKafkaErrorCode as Code};

/// The action to take after an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RetryAction {
    /// Retry the same call.
    Retry,
    /// Abort the transaction and resend its rows.
    Abort,
    /// Recreate the producer.
    Recreate,
    /// Stop sending, because another exporter has taken over.
    Fenced,
}

/// Classifies the delivery error of a row.
pub(crate) fn classify_row_error(code: Code) -> Failure {
    match code {
        Code::MessageSizeTooLarge
        | Code::MessageBatchTooLarge
        | Code::InvalidMessage
        | Code::InvalidMessageSize
        | Code::InvalidTimestamp
        | Code::InvalidRecord
        | Code::PolicyViolation => Failure::Permanent,
        _ => Failure::Transient,
    }
}

/// Returns whether librdkafka rejected a row because of its size.
pub(crate) fn is_too_large(error: &KafkaError) -> bool {
    error.rdkafka_error_code() == Some(Code::MessageSizeTooLarge)
}

/// Classifies the error of a transactional operation. `is_expired` means that the transaction has timed out,
/// which the broker reports with the same errors as fencing.
pub(crate) fn classify_transaction_error(error: &KafkaError, is_expired: bool) -> RetryAction {
    let code = error.rdkafka_error_code();
    let fenced = [Code::Fenced, Code::ProducerFenced, Code::InvalidProducerEpoch];
    if code.is_some_and(|code| fenced.contains(&code)) {
        return if is_expired { RetryAction::Recreate } else { RetryAction::Fenced };
    }

    match error {
        KafkaError::Transaction(error) if error.is_fatal() => RetryAction::Recreate,
        KafkaError::Transaction(error) if error.txn_requires_abort() => RetryAction::Abort,
        KafkaError::Transaction(error) if error.is_retriable() => RetryAction::Retry,
        KafkaError::Flush(Code::OperationTimedOut) => RetryAction::Retry,
        _ => RetryAction::Recreate,
    }
}

/// The reason an exactly-once export cannot resume from the target's checkpoint.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ResumeError {
    #[error(
        "the target has no checkpoint for this export, but rows up to offset {position} were already \
         exported; set `reset = true` to resume from there"
    )]
    MissingCheckpoint { position: u64 },
    #[error(
        "the target's checkpoint is at offset {progress}, but the stream ends at {end}, so it is not the \
         stream that was exported; set `reset = true` to resume from {position}"
    )]
    CheckpointAhead { progress: u64, end: u64, position: u64 },
}

/// Returns the offset from which an exactly-once export resumes. `progress` is the target's checkpoint,
/// `position` is the locally stored position, and `first..end` is the stream's offset range.
pub(crate) fn resume_offset(
    progress: Option<u64>,
    position: Option<u64>,
    (first, end): (u64, u64),
    reset: bool,
) -> Result<u64, ResumeError> {
    match (progress, position) {
        (Some(progress), _) if progress <= end => Ok(progress),
        (None, None) => Ok(first),
        (None, Some(0)) => Ok(0),
        _ if reset => Ok(position.unwrap_or(first)),
        (Some(progress), _) => {
            Err(ResumeError::CheckpointAhead { progress, end, position: position.unwrap_or(first) })
        }
        (None, Some(position)) => Err(ResumeError::MissingCheckpoint { position }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn checkpoint_takes_precedence_over_local_position() {
        let resume = |progress, position, end, reset| resume_offset(progress, position, (3, end), reset);
        assert_eq!(resume(Some(12), Some(7), 20, false), Ok(12));
        assert_eq!(resume(Some(12), Some(20), 20, true), Ok(12));
        assert_eq!(resume(Some(12), None, 20, false), Ok(12), "the local position was never saved");
        assert_eq!(resume(None, None, 20, false), Ok(3), "a new export starts at the first row");
        assert_eq!(resume(None, Some(0), 20, false), Ok(0), "nothing has been exported yet");

        let missing = resume(None, Some(7), 20, false).unwrap_err();
        assert!(missing.to_string().contains("reset = true"), "{missing}");
        assert_eq!(resume(None, Some(7), 20, true), Ok(7));

        let ahead = ResumeError::CheckpointAhead { progress: 12, end: 11, position: 7 };
        assert_eq!(resume(Some(12), Some(7), 11, false), Err(ahead));
        assert_eq!(resume(Some(12), Some(7), 11, true), Ok(7));
    }

    #[test]
    fn only_data_errors_are_permanent() {
        assert_eq!(classify_row_error(Code::MessageSizeTooLarge), Failure::Permanent);
        assert_eq!(classify_row_error(Code::InvalidRecord), Failure::Permanent);
        for transient in [Code::NotLeaderForPartition, Code::TopicAuthorizationFailed, Code::Fatal] {
            assert_eq!(classify_row_error(transient), Failure::Transient, "{transient}");
        }
    }

    #[test]
    fn expired_transaction_is_not_treated_as_fencing() {
        let fenced = KafkaError::MessageProduction(Code::ProducerFenced);
        assert_eq!(classify_transaction_error(&fenced, false), RetryAction::Fenced);
        assert_eq!(classify_transaction_error(&fenced, true), RetryAction::Recreate);
        assert_eq!(
            classify_transaction_error(&KafkaError::Flush(Code::OperationTimedOut), false),
            RetryAction::Retry
        );
        assert_eq!(classify_transaction_error(&KafkaError::Canceled, false), RetryAction::Recreate);
    }
}
