//! Follows each keyspace with Redis data in the backup, as `quorate backup follow` does. A dataset
//! stands for the replica, and is compared with a restore after each step.

use crate::world::coverage_points::REPLICA_COMPARED;
use quorate_archive::{
    FollowError, Follower, Manifest, Progress, ReadError, Reader, Restored, Source,
};
use quorate_node::declaration::DATABASES_MAX;
use quorate_redis_data::transfer::{Pass, Values};
use quorate_redis_data::{Command, Dataset, LocalExport, Outcome, UnixMs};
use quorate_resp::{Reply, RequestLimits, RequestParser};
use quorate_types::Bytes;
use std::collections::BTreeSet;

/// No follower needs more steps for the log of a run.
const STEPS_MAX: usize = 10_000;

pub struct FollowedKeyspace {
    follower: Follower,
    replica: Dataset,
}

impl FollowedKeyspace {
    pub fn new(name: &str) -> FollowedKeyspace {
        FollowedKeyspace { follower: Follower::new(name, 0), replica: Dataset::new(DATABASES_MAX) }
    }

    /// The moment that the follower has reached.
    pub fn at_ms(&self) -> Option<i64> {
        self.follower.moment().map(|(_, at_ms)| at_ms)
    }

    /// Advances as far toward `until_ms` as the backup allows.
    pub fn follow(
        &mut self,
        source: &dyn Source,
        manifest: &Manifest,
        until_ms: i64,
    ) -> Result<(), String> {
        for _ in 0..STEPS_MAX {
            match self.follower.step(source, manifest, until_ms) {
                Ok(Progress::CaughtUp) => return self.compare(source, manifest),
                Ok(Progress::Advanced(commands)) => self.execute(&commands)?,
                Ok(Progress::Copied) => self.load_copy(),
                Ok(Progress::Paused(_)) => {}
                // The bucket loses no object.
                Err(error @ FollowError::Read(ReadError::Object { .. })) => {
                    return Err(format!("fails: {error}"));
                }
                // A keyspace can also be converted to a level without a log.
                Err(_) => return Ok(()),
            }
        }
        Err("does not catch up".to_owned())
    }

    fn load_copy(&mut self) {
        self.replica = Dataset::new(DATABASES_MAX);
        for (shard, shift_ms) in self.follower.whole_copy().expect("it was just copied") {
            for page in pages(shard.clone(), shift_ms) {
                self.replica.begin_entry();
                self.replica.load_values(UnixMs(0), &page, &mut Vec::new());
            }
        }
    }

    /// Nothing expires in a replica, so its commands run in 1970.
    fn execute(&mut self, commands: &Bytes) -> Result<(), String> {
        let mut parser = RequestParser::new(RequestLimits::default());
        parser.feed(commands);

        let mut database = 0;
        while let Some(request) = parser.next_request().expect("they are requests") {
            match &request[0][..] {
                b"MULTI" | b"EXEC" => continue,
                b"SELECT" => {
                    database = String::from_utf8_lossy(&request[1]).parse().expect("a number");
                    continue;
                }
                _ => {}
            }

            let command = Command::parse(request, database).expect("they are commands");
            self.replica.begin_entry();
            if let Outcome::Reply(error @ Reply::Error(_)) =
                self.replica.evaluate(UnixMs(0), 0, &command).outcome
            {
                return Err(format!("sends {:?}, and gets {error:?}", command.arguments()));
            }
        }
        Ok(())
    }

    fn compare(&self, source: &dyn Source, manifest: &Manifest) -> Result<(), String> {
        let (Some(shards), Some((keyspace, at_ms))) =
            (self.follower.whole_copy(), self.follower.moment())
        else {
            return Ok(());
        };

        // The moment may have expired, and a new leader can give entries other times.
        let Ok(reader) = Reader::new(source, manifest, keyspace) else { return Ok(()) };
        let restored = reader.shards_at(at_ms).and_then(Iterator::collect::<Result<Vec<_>, _>>);
        let Ok(restored) = restored else { return Ok(()) };
        let cut = restored.iter().rev().map(|(shard, upto, _)| (*shard, *upto));
        if !cut.eq(self.follower.cut()) {
            return Ok(());
        }

        REPLICA_COMPARED.reach();
        let shifts_ms = Vec::from_iter(shards.map(|(_, shift_ms)| shift_ms));
        let mut decided = BTreeSet::new();
        let mut expected = Vec::new();
        for ((.., shard), shift_ms) in restored.into_iter().zip(shifts_ms.into_iter().rev()) {
            let Restored::Redis(mut shard) = shard else { unreachable!("it has Redis data") };
            let mut add = |slice| {
                expected.extend(pages(slice, shift_ms).into_iter().flat_map(|page| page.checks));
                Ok(())
            };
            let read = shard.finish_all(&mut decided).and_then(|()| shard.read(&mut add));
            read.map_err(|error| error.to_string())?;
        }

        expected.retain(|check| check.database < DATABASES_MAX);
        if let Some(check) = expected.iter().find(|check| !self.replica.passes(check)) {
            return Err(format!("gives its replica another {:?} than a restore has", check.key));
        }
        if self.replica.sizes().map(|size| size.keys).sum::<usize>() != expected.len() {
            return Err("gives its replica keys that a restore does not have".to_owned());
        }
        Ok(())
    }
}

/// All values with their checks. The times are those of the wall clock.
fn pages(mut dataset: Dataset, ahead_ms: i64) -> Vec<Values> {
    dataset.set_wall_clock_ahead(ahead_ms);
    let mut export = LocalExport::begin(&mut dataset);
    let next = || export.read(&mut dataset, Pass::CopyChecked).expect("it does not change");
    std::iter::from_fn(next).collect()
}
