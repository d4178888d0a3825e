//! Creates a keyspace that takes a database number from another one, its *holder*.
//!
//! **Invariant:** the new keyspace hides no key. It serves only if the database is empty after the holder is fenced.

use super::fences::{self, Round};
use super::stop::Stop;
use super::worker::{Context, Worker};
use quorate_membership::{Phase, Task};
use quorate_node::declaration::{Declarations, JobStep, Keyspace};
use quorate_types::Time;
use std::time::Duration;

/// The attempt is undone if the database has refused its clients for this long.
const FENCE_MAX: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(super) struct Create {
    /// The phase that `holders` belong to, and when it began.
    phase: Option<(Phase, Time)>,
    /// Those that were not counted in this phase yet, and whether they serve clients.
    holders: Vec<(Keyspace, bool)>,
    round: Round,
}

impl Worker for Create {
    fn advance(&mut self, context: &mut Context<'_>) -> Result<(), Stop> {
        let Task::Create { declaration } = &context.job.task else { unreachable!("it is this kind of job") };
        let keyspace = Keyspace::decode(declaration)?;
        let phase = context.job.phase;
        if self.phase.is_none_or(|(known, _)| known != phase) {
            let declared = Declarations::of_catalog(&context.cluster.metadata.catalog)?;
            let is_serving = |holder: &Keyspace| declared.iter().any(|serving| serving.id == holder.id);
            self.holders =
                declared.holders_of(&keyspace).map(|holder| (holder.clone(), is_serving(holder))).collect();
            self.phase = Some((phase, context.now));
        }
        while let Some((holder, is_serving)) = self.holders.last() {
            // A reservation interrupts the clients of the database, so it is counted before that, too.
            let counts = match phase {
                Phase::Checking => self.round.count(context, holder),
                _ => self.round.fence(context, holder, !holder.level.has_leader()),
            };
            let Some(counts) = counts else {
                let is_late = self.phase.is_some_and(|(_, since)| context.now.since(since) >= FENCE_MAX);
                if is_late && phase == Phase::Fencing {
                    return Err(Stop::Again(fences::describe_delay(context, holder)));
                }
                return Ok(());
            };
            let number = keyspace.select.unwrap_or_default();
            if counts.keys.get(usize::from(number)).is_some_and(|keys| *keys > 0) {
                return Err(Stop::Fail(hides_keys(holder, *is_serving, number)));
            }
            self.holders.pop();
        }
        Ok(match context.job.hidden {
            None => context.enter(Phase::Fencing, Some(&JobStep::Reserve { keyspace })),
            Some(hidden) => context.enter(Phase::Done, Some(&JobStep::Publish { hidden, keyspace })),
        }?)
    }
}

fn hides_keys(holder: &Keyspace, is_serving: bool, number: u16) -> String {
    let Keyspace { name, id, .. } = holder;
    let (state, remedy) = if is_serving {
        ("", "move these keys with `MOVE`".to_owned())
    } else {
        (
            "the dropped ",
            format!("delete its data with `quorate keyspace drop {name} --id {} --keep 0s`", id.0),
        )
    };
    format!(
        "with `select = {number}`, the new keyspace would hide the keys that database {number} has in {state}keyspace \
         {name:?}: choose the number of an empty database, or first {remedy}"
    )
}
