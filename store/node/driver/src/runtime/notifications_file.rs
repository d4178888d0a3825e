//! The file `notifications` keeps the setting `notify-keyspace-events` while all nodes are down.
//!
//! It contains the version of the setting and its bits, as two decimal numbers.

use quorate_redis_data::pubsub::{Notifications, Setting};
use quorate_storage::disk::{read_file, replace_file};
use quorate_storage::{Disk, RealDisk};
use std::path::{Path, PathBuf};
use std::sync::Arc;

const FILE: &str = "notifications";

pub(crate) struct NotificationsFile {
    disk: Arc<dyn Disk>,
    /// `None` if the node has no data directory.
    path: Option<PathBuf>,
    saved: Setting<Notifications>,
}

impl NotificationsFile {
    /// A file that cannot be read counts as missing, because the other nodes know the setting, too.
    pub fn open(disk: Arc<dyn Disk>, dir: Option<&Path>) -> NotificationsFile {
        let path = dir.map(|dir| dir.join(FILE));
        let saved = match path.as_ref().map(|path| read_file(&*disk, path)) {
            None | Some(Ok(None)) => Some(Setting::default()),
            Some(Ok(Some(content))) => parse(&content),
            Some(Err(_)) => None,
        };
        if saved.is_none() {
            tracing::warn!(?path, "cannot read the saved value of notify-keyspace-events");
        }
        NotificationsFile { disk, path, saved: saved.unwrap_or_default() }
    }

    pub fn saved(&self) -> Setting<Notifications> {
        self.saved
    }

    /// Writes the setting if it has changed.
    pub fn save(&mut self, setting: Setting<Notifications>) {
        let is_new = std::mem::replace(&mut self.saved, setting) != setting;
        let Some(path) = self.path.as_ref().filter(|_| is_new) else { return };
        let content = format!("{} {}\n", setting.version, setting.value.bits());
        if let Err(error) = replace_file(&*self.disk, path, content.as_bytes()) {
            tracing::warn!(%error, "cannot save notify-keyspace-events: it may be lost if all nodes stop");
        }
    }
}

/// The version and the bits of the setting in a data directory.
pub(crate) fn saved_notifications(dir: Option<&Path>) -> (u64, u64) {
    let setting = NotificationsFile::open(Arc::new(RealDisk), dir).saved;
    (setting.version, setting.value.bits().into())
}

/// Gives the data directory of a restored node the setting of its backup.
///
/// # Errors
/// If the file cannot be written.
pub fn restore_notifications(dir: &Path, (version, bits): (u64, u64)) -> std::io::Result<()> {
    replace_file(&RealDisk, &dir.join(FILE), format!("{version} {bits}\n").as_bytes())
        .map_err(std::io::Error::other)
}

fn parse(content: &[u8]) -> Option<Setting<Notifications>> {
    let (version, bits) = str::from_utf8(content).ok()?.trim_end().split_once(' ')?;
    Some(Setting {
        version: version.parse().ok()?,
        value: Notifications::from_bits(bits.parse().ok()?),
    })
}
