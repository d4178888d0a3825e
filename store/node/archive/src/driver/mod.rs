//! The bucket or the directory of a backup.

mod bucket;
mod environment;
mod s3;
mod seal;
mod settings;

pub use bucket::{Bucket, BucketError};
pub use environment::{Credentials, Environment};
pub use settings::{AUTHORITIES_LEN_MAX_BYTES, Destination, Retention, Settings};
