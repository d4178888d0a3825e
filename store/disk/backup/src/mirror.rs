//! The data of a Redis server, in the memory of a command.
//!
//! **Invariant:** no key expires here. As on a replica of Redis, it stays until the server deletes
//! it, because a client there may have renewed it in a command that has not arrived yet.

use crate::value_file::{BEFORE_ALL, ValueFile, ValueFileError, empty_dataset, load};
use quorate_redis_data::{Change, Command, Dataset, Effect, Group, Outcome, UnixMs};
use quorate_resp::Reply;
use quorate_types::Bytes;
use std::collections::BTreeSet;

pub struct Mirror {
    pub dataset: Dataset,
}

impl Default for Mirror {
    fn default() -> Mirror {
        Mirror { dataset: empty_dataset() }
    }
}

impl Mirror {
    /// Executes a command of the server. `now` is the wall clock.
    ///
    /// # Errors
    /// The text of its error.
    pub fn execute(
        &mut self,
        database: u16,
        arguments: Vec<Bytes>,
        now: UnixMs,
    ) -> Result<(), String> {
        let reply = match Command::parse(arguments, database) {
            Ok(command) => self.evaluate(&command, now),
            Err(reply) => Some(reply),
        };
        match reply {
            Some(Reply::Error(text)) => Err(String::from_utf8_lossy(&text).into_owned()),
            _ => Ok(()),
        }
    }

    fn evaluate(&mut self, command: &Command, now: UnixMs) -> Option<Reply> {
        match command.spec().name {
            "flushdb" => self.clear(command.database()),
            "flushall" => (0..self.dataset.databases()).for_each(|database| self.clear(database)),
            _ => {
                self.dataset.begin_entry();
                let evaluated = self.dataset.evaluate(self.time_for(command, now), 0, command);
                self.dataset.take_published();
                if let Outcome::Reply(reply) = evaluated.outcome {
                    return Some(reply);
                }
            }
        }
        None
    }

    /// Deletes key by key, because a flush would end an export.
    fn clear(&mut self, database: u16) {
        let keys: Vec<Bytes> =
            self.dataset.keys(database, BEFORE_ALL).map(Bytes::copy_from_slice).collect();
        for key in keys {
            self.dataset.apply(&Effect { database, change: Change::Delete { key } });
        }
    }

    /// Most commands run in 1970. Those that store the time run as late as their keys allow: those
    /// of streams, and those with a time to live, as servers before Redis 7 send them.
    fn time_for(&self, command: &Command, now: UnixMs) -> UnixMs {
        let has_option = |name: &str| {
            command
                .arguments()
                .iter()
                .skip(3)
                .any(|word| word.eq_ignore_ascii_case(name.as_bytes()))
        };
        let stores_time = match command.spec().name {
            "expire" | "pexpire" | "setex" | "psetex" => true,
            "set" => has_option("ex") || has_option("px"),
            "restore" => !has_option("absttl"),
            _ => command.spec().group == Group::Stream || command.runs_script(),
        };
        if !stores_time {
            return UnixMs(0);
        }
        let deadlines = command
            .keys()
            .filter_map(|key| self.dataset.get(command.database(), key)?.expires_at_ms);
        UnixMs(deadlines.fold(now.0, i64::min))
    }

    /// Loads the keys of `file` that are missing here, or differ. Returns their number.
    ///
    /// # Errors
    /// [`ValueFileError`].
    pub fn update(&mut self, file: &ValueFile) -> Result<u64, ValueFileError> {
        let mut different = BTreeSet::new();
        for page in file.checks() {
            let checks = page?.checks.into_iter().filter(|check| !self.dataset.passes(check));
            different.extend(checks.map(|check| (check.database, check.key.to_vec())));
        }
        for page in file.values().take_while(|_| !different.is_empty()) {
            let mut values = page?;
            values.retain(|database, key| different.contains(&(database, key.to_vec())));
            load(&mut self.dataset, &values)?;
        }
        Ok(different.len() as u64)
    }

    /// A mirror with all keys of `file`.
    ///
    /// # Errors
    /// [`ValueFileError`].
    pub fn of(file: &ValueFile) -> Result<Mirror, ValueFileError> {
        let mut mirror = Mirror::default();
        file.values().try_for_each(|page| load(&mut mirror.dataset, &page?))?;
        Ok(mirror)
    }
}

#[cfg(test)]
mod tests {
    use super::{Bytes, Command, Mirror, Reply, UnixMs};
    use quorate_redis_data::ENTRY_LEN_MAX_BYTES;

    #[test]
    #[ignore = "slow"]
    fn a_command_can_be_larger_than_a_log_entry() {
        let value = Bytes::from(vec![0; ENTRY_LEN_MAX_BYTES / 2 + 1]);
        let mut mirror = Mirror::default();
        for id in ["1-1", "2-1"] {
            let add = ["XADD", "events", id, "field"].map(Bytes::from);
            mirror
                .execute(0, [&add[..], std::slice::from_ref(&value)].concat(), UnixMs(0))
                .unwrap();
        }

        let dump = Command::parse(vec!["DUMP".into(), "events".into()], 0).unwrap();
        let Some(Reply::Bulk(dumped)) = mirror.evaluate(&dump, UnixMs(0)) else {
            panic!("no dump")
        };
        let restore = vec!["RESTORE".into(), "copy".into(), "0".into(), dumped];
        assert_eq!(mirror.execute(0, restore, UnixMs(0)), Ok(()));
    }
}
