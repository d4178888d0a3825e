//! The output of `snapshot status`, with the same meaning as in etcd's command.

use crate::bolt::Value;
use crate::{Backup, BackupError, layout};

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct BackupStatus {
    /// CRC-32C over the names, keys and values of all buckets, in order. It is equal for equal
    /// content.
    pub hash: u32,
    /// The newest revision; 0 without any records.
    pub revision: i64,
    /// The number of entries in all buckets, as etcd 3.5 counts them.
    pub total_keys: u64,
    /// The size of the database without the checksum.
    pub total_len_bytes: u64,
    /// The version in the file, if there is one; etcd 3.6 and later write it.
    pub version: Option<String>,
}

impl Backup {
    /// Reads the whole backup.
    ///
    /// # Errors
    /// [`BackupError`].
    pub fn status(&self) -> Result<BackupStatus, BackupError> {
        let mut status = BackupStatus {
            hash: 0,
            revision: 0,
            total_keys: 0,
            total_len_bytes: self.database.len_bytes(),
            version: None,
        };
        for bucket in self.database.root().entries() {
            let bucket = bucket.map_err(|source| self.damaged(source))?;
            let Value::Bucket(entries) = bucket.value else {
                return Err(self.foreign("a pair without a bucket"));
            };
            status.hash = crc32c::crc32c_append(status.hash, &bucket.key);
            for entry in entries.entries() {
                let entry = entry.map_err(|source| self.damaged(source))?;
                status.total_keys += 1;
                status.hash = crc32c::crc32c_append(status.hash, &entry.key);
                if bucket.key == layout::KEY {
                    let revision = layout::revision(&entry.key);
                    status.revision =
                        revision.ok_or_else(|| self.foreign("a record of a key"))?.0.0;
                }
                let Value::Bytes(value) = entry.value else { continue };
                status.hash = crc32c::crc32c_append(status.hash, &value);
                if bucket.key == layout::META && entry.key == layout::STORAGE_VERSION {
                    status.version = Some(String::from_utf8_lossy(&value).into_owned());
                }
            }
        }
        Ok(status)
    }
}
