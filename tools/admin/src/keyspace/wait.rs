//! Waits until all members have confirmed a change of a keyspace.

use crate::api::{Api, PAUSE};
use quorate_command::args::duration;
use quorate_command::failure::Failure;
use quorate_management::KeyspaceInfo;
use quorate_node::declaration::Strength;
use std::time::{Duration, Instant};

#[derive(clap::Args, Clone, Debug)]
pub(crate) struct Wait {
    /// Stop waiting after this time, with exit code 4. The change continues [default: no limit]
    #[arg(long, value_name = "TIME", value_parser = duration)]
    wait: Option<Duration>,
}

impl Wait {
    pub(crate) fn at_most(limit: Duration) -> Wait {
        Wait { wait: Some(limit) }
    }

    pub(super) fn limit(&self) -> Option<Duration> {
        self.wait
    }

    /// Waits until all members have confirmed the last change of a keyspace, and names the missing
    /// ones meanwhile.
    pub(crate) async fn for_all(
        &self,
        api: &Api,
        changed: KeyspaceInfo,
    ) -> Result<KeyspaceInfo, Failure> {
        let started = Instant::now();
        let name = &changed.name;
        let mut named = String::new();
        let mut now = changed.clone();
        while !now.awaited.is_empty() {
            let awaited = now.awaited.join(", ");
            if awaited != named {
                eprintln!(
                    "waiting for {awaited} to confirm the change of keyspace {name}: start or reconnect them, or \
                     remove them with `quorate member remove`. The other members have confirmed it"
                );
                named = awaited;
            }
            if self.wait.is_some_and(|limit| started.elapsed() >= limit) {
                return Err(Failure::OutcomeUnknown(format!(
                    "the change of keyspace {name} is not complete: {named} may still act as before it. It completes \
                     when they respond; `quorate keyspace show {name}` shows that"
                )));
            }
            tokio::time::sleep(PAUSE).await;
            let list = match api.list().await {
                Err(Failure::Unreachable(_)) => continue,
                list => list.map_err(|failure| Failure::OutcomeUnknown(failure.to_string()))?,
            };
            let found = list.keyspaces.into_iter().find(|keyspace| is_kept(&changed, keyspace));
            now = found.ok_or_else(|| {
                Failure::OutcomeUnknown(format!(
                    "someone else has changed keyspace {name} meanwhile: look at `quorate keyspace show {name}`"
                ))
            })?;
        }
        Ok(now)
    }
}

/// Whether `now` is the same keyspace as `was`, and guarantees at least as much.
fn is_kept(was: &KeyspaceInfo, now: &KeyspaceInfo) -> bool {
    (was.id, &was.name) == (now.id, &now.name)
        && was
            .declaration
            .differences(&now.declaration)
            .iter()
            .all(|difference| difference.strength != Strength::Weaker)
}
