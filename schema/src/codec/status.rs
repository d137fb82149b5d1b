//! VoltDB response status codes.

/// The status of a response. Do not add codes: the Go client fails on any code it does not recognize.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[repr(i8)]
pub enum Status {
    Success = 1,
    /// The procedure aborted its transaction.
    UserAbort = -1,
    /// The call was rejected or rolled back because of a constraint violation, an invalid parameter or an SQL
    /// error.
    GracefulFailure = -2,
    /// The procedure does not exist, permission was denied, or the procedure panicked.
    UnexpectedFailure = -3,
    /// Generated on the client side.
    ConnectionLost = -4,
    /// The server is paused, overloaded or shutting down. The call was not executed.
    ServerUnavailable = -5,
    /// Generated on the client side.
    ConnectionTimeout = -6,
    /// The transaction may or may not have been committed.
    ResponseUnknown = -7,
    /// The transaction committed, but a later step failed.
    OperationalFailure = -9,
    UnsupportedDynamicChange = -13,
    /// Generated on the client side.
    TransactionNotSent = -14,
    /// Generated on the client side.
    RequestTimeout = -15,
    /// Generated on the client side.
    ResponseTimeout = -16,
    CompoundUserAbort = -17,
    CompoundTimeout = -18,
}

impl Status {
    const ALL: [Status; 15] = [
        Status::Success,
        Status::UserAbort,
        Status::GracefulFailure,
        Status::UnexpectedFailure,
        Status::ConnectionLost,
        Status::ServerUnavailable,
        Status::ConnectionTimeout,
        Status::ResponseUnknown,
        Status::OperationalFailure,
        Status::UnsupportedDynamicChange,
        Status::TransactionNotSent,
        Status::RequestTimeout,
        Status::ResponseTimeout,
        Status::CompoundUserAbort,
        Status::CompoundTimeout,
    ];

    pub const fn code(self) -> i8 {
        self as i8
    }

    pub fn from_code(code: i8) -> Option<Status> {
        Status::ALL.into_iter().find(|status| status.code() == code)
    }

    /// Returns VoltDB's name for the status.
    pub const fn name(self) -> &'static str {
        match self {
            Status::Success => "SUCCESS",
            Status::UserAbort => "USER_ABORT",
            Status::GracefulFailure => "GRACEFUL_FAILURE",
            Status::UnexpectedFailure => "UNEXPECTED_FAILURE",
            Status::ConnectionLost => "CONNECTION_LOST",
            Status::ServerUnavailable => "SERVER_UNAVAILABLE",
            Status::ConnectionTimeout => "CONNECTION_TIMEOUT",
            Status::ResponseUnknown => "RESPONSE_UNKNOWN",
            Status::OperationalFailure => "OPERATIONAL_FAILURE",
            Status::UnsupportedDynamicChange => "UNSUPPORTED_DYNAMIC_CHANGE",
            Status::TransactionNotSent => "CLIENT_ERROR_TXN_NOT_SENT",
            Status::RequestTimeout => "CLIENT_REQUEST_TIMEOUT",
            Status::ResponseTimeout => "CLIENT_RESPONSE_TIMEOUT",
            Status::CompoundUserAbort => "COMPOUND_PROC_USER_ABORT",
            Status::CompoundTimeout => "COMPOUND_PROC_TIMEOUT",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn codes_round_trip() {
        for code in i8::MIN..=i8::MAX {
            let known = Status::from_code(code);
            assert!(known.is_none_or(|status| status.code() == code && !status.name().is_empty()));
        }

        assert_eq!(Status::from_code(1), Some(Status::Success));
        assert_eq!(Status::from_code(-7), Some(Status::ResponseUnknown));
        assert_eq!(Status::from_code(-8), None, "TXN_RESTART is never sent to clients");
        assert_eq!(Status::from_code(0), None);
    }
}
