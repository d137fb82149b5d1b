//! Errors from decoding record batches. The caller maps their kinds to Kafka error codes.

/// The reason a record batch was rejected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RecordsError {
    #[error("{field}: expected {needed} bytes, found {left}")]
    Truncated { field: &'static str, needed: usize, left: usize },
    #[error("{field}: invalid value {value}")]
    Value { field: &'static str, value: i64 },
    #[error("{field}: varint exceeds {bytes_max} bytes")]
    Varint { field: &'static str, bytes_max: usize },
    #[error("{field}: not valid UTF-8")]
    NotUtf8 { field: &'static str },
    #[error("{field}: {left} unexpected trailing bytes")]
    Trailing { field: &'static str, left: usize },
    #[error("crc: checksum mismatch: stored {stored:#010x}, computed {computed:#010x}")]
    Checksum { stored: u32, computed: u32 },
    #[error("magic: unsupported record batch version {0}, expected 2")]
    Magic(i8),
    #[error("attributes: unknown compression codec {0}")]
    Compression(u8),
    #[error("records: cannot decompress with {name}: {reason}")]
    Decompress { name: &'static str, reason: String },
    #[error("records: more than {bytes_max} bytes when decompressed")]
    TooLarge { bytes_max: usize },
    #[error("header count: a record has {count} headers; at most {max} are allowed")]
    TooManyHeaders { count: usize, max: usize },
}

/// The category of an error, for reporting it to the producer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecordsErrorKind {
    /// The bytes were corrupted in transit. The producer may retry.
    Corrupt,
    /// The bytes arrived intact but are not a valid batch. A retry would fail again.
    Invalid,
    /// The batch format version is unsupported.
    Version,
    /// The compression codec is unknown.
    Compression,
    /// The batch would exceed the memory limit.
    TooLarge,
}

impl RecordsError {
    pub fn kind(&self) -> RecordsErrorKind {
        match self {
            RecordsError::Magic(_) => RecordsErrorKind::Version,
            RecordsError::Compression(_) => RecordsErrorKind::Compression,
            RecordsError::TooLarge { .. } => RecordsErrorKind::TooLarge,
            RecordsError::Checksum { .. } => RecordsErrorKind::Corrupt,
            _ => RecordsErrorKind::Invalid,
        }
    }
}
