//! The bucket or the directory of a backup.

mod bucket;
mod s3;
mod seal;
mod settings;

pub use bucket::{Bucket, BucketError};
pub use settings::{Destination, Retention, Settings};
