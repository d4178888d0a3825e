//! The numbers of the format.
//!
//! ```text
//! file     "REDIS" and 4 digits, or "VALKEY" and 3 | record … | END | checksum u64 of all before it, or 0
//! record   AUX string string | SELECT length | SIZES length length | FUNCTION string
//!          key: [EXPIRY_MS i64 | EXPIRY_S i32] [IDLE length | FREQUENCY u8] [METADATA] | type u8 | name | value
//! length   00xxxxxx | 01xxxxxx u8 | 0x80 u32 | 0x81 u64          the last three high byte first, all else low byte first
//! string   length | bytes;  0xc0 i8, 0xc1 i16, 0xc2 i32 in digits;  0xc3 length, length after expansion | LZF
//! ```

/// The first bytes of a file.
pub const MAGIC: &[u8; 5] = b"REDIS";
/// The version that Redis 8.8 writes.
pub const VERSION_KNOWN: u32 = 14;
/// The first bytes of a file of Valkey 9.
pub const VALKEY_MAGIC: &[u8; 6] = b"VALKEY";
/// The version that Valkey 9.0 and 9.1 write.
pub const VALKEY_VERSION: u32 = 80;
/// The written data needs only the version of Redis 4.0.
pub const VERSION_WRITTEN: u32 = 8;
/// From this version on, files end with a checksum.
pub const VERSION_WITH_SUM: u32 = 5;
/// The property of a file with only a part of a keyspace. Each of its bytes is a bucket whose keys
/// the file has.
pub const BUCKETS_PROPERTY: &str = "quorate-buckets";
/// A property with the text of a cached script.
pub const SCRIPT_PROPERTY: &str = "quorate-script";
/// A property after a stream, for a message of `XADD IDMP`: a listpack of its producer, its name
/// and its id.
pub const RECEIPT_PROPERTY: &str = "quorate-receipt";

/// Records other than keys.
pub mod record {
    pub const METADATA: u8 = 0xf3;
    pub const VALKEY_SLOT_IMPORT: u8 = 0xf3;
    pub const SLOT: u8 = 0xf4;
    pub const FUNCTION: u8 = 0xf5;
    pub const FUNCTION_EARLY: u8 = 0xf6;
    pub const MODULE: u8 = 0xf7;
    pub const IDLE: u8 = 0xf8;
    pub const FREQUENCY: u8 = 0xf9;
    pub const AUX: u8 = 0xfa;
    pub const SIZES: u8 = 0xfb;
    pub const EXPIRY_MS: u8 = 0xfc;
    pub const EXPIRY_S: u8 = 0xfd;
    pub const SELECT: u8 = 0xfe;
    pub const END: u8 = 0xff;
}

/// Types of values: what they are and how they are packed.
pub mod value {
    pub const TEXT: u8 = 0;
    pub const LIST: u8 = 1;
    pub const SET: u8 = 2;
    pub const SORTED_SET_IN_DIGITS: u8 = 3;
    pub const HASH: u8 = 4;
    pub const SORTED_SET: u8 = 5;
    pub const MODULE_EARLY: u8 = 6;
    pub const MODULE: u8 = 7;
    pub const HASH_ZIPMAP: u8 = 9;
    pub const LIST_ZIPLIST: u8 = 10;
    pub const SET_INTEGERS: u8 = 11;
    pub const SORTED_SET_ZIPLIST: u8 = 12;
    pub const HASH_ZIPLIST: u8 = 13;
    pub const LIST_ZIPLISTS: u8 = 14;
    pub const STREAM: u8 = 15;
    pub const HASH_LISTPACK: u8 = 16;
    pub const SORTED_SET_LISTPACK: u8 = 17;
    pub const LIST_LISTPACKS: u8 = 18;
    pub const STREAM_2: u8 = 19;
    pub const SET_LISTPACK: u8 = 20;
    pub const STREAM_3: u8 = 21;
    /// From here on, a number has different meanings in Redis and Valkey.
    pub const FIRST_UNSHARED: u8 = 22;
    pub const VALKEY_EXPIRING_HASH: u8 = 22;
    pub const EXPIRING_HASH_EARLY: u8 = 22;
    pub const EXPIRING_HASH_LISTPACK_EARLY: u8 = 23;
    pub const EXPIRING_HASH: u8 = 24;
    pub const EXPIRING_HASH_LISTPACK: u8 = 25;
    pub const STREAM_4: u8 = 26;
    pub const STREAM_5: u8 = 27;
    pub const ARRAY: u8 = 28;
}

/// The types of the elements of an array.
pub mod array {
    pub const STRING: u64 = 0;
    pub const INTEGER: u64 = 1;
    pub const DOUBLE: u64 = 2;
    pub const SHORT_STRING: u64 = 3;
}

/// The types before each part of a module's data. They make it possible to skip the data of an
/// unknown module.
pub mod module {
    pub const END: u64 = 0;
    pub const SIGNED: u64 = 1;
    pub const UNSIGNED: u64 = 2;
    pub const FLOAT: u64 = 3;
    pub const DOUBLE: u64 = 4;
    pub const STRING: u64 = 5;
}
