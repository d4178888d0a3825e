use std::io;

/// Why a file could not be read. Data that was read before the error may be incomplete.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// It is not a Redis dump file.
    #[error("this is not a Redis dump file (RDB)")]
    Foreign,
    /// A newer server wrote it.
    #[error(
        "the file has version {found} of the format: Quorate reads those of Redis up to 8.8 and Valkey up to 9.1"
    )]
    Version { found: u32 },
    /// It may have only some keys of the slots.
    #[error(
        "the server was receiving slots when it wrote the file: try again when their migration has ended"
    )]
    SlotsMoving,
    /// It is truncated.
    #[error("the file ends too early: it was cut short")]
    Truncated,
    #[error("the file is damaged at byte {offset}: {what}")]
    Damaged {
        /// Where the damage was found.
        offset: u64,
        what: &'static str,
    },
    /// A value that `DUMP` returned would be longer than the reader allows.
    #[error("the value is too long")]
    TooLong,
    /// It contains an unsupported value of unknown length.
    #[error(
        "the file holds {what}, which cannot be passed over: remove it in Redis and save the file again"
    )]
    Unsupported { what: &'static str },
    #[error("the file cannot be read: {0}")]
    Io(io::Error),
}
