//! Checks the database that a new keyspace takes from another one, its *holder*.
//!
//! **Invariant:** the new keyspace hides no key. It serves only if the database is empty after the
//! holder is fenced.

use super::fences::{self, Round};
use super::runner::Context;
use super::stop::Stop;
use quorate_membership::Phase;
use quorate_node::declaration::{Declarations, Keyspace};
use quorate_types::Time;
use std::time::Duration;

/// The attempt is undone if the fence takes this long.
const FENCE_MAX: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(super) struct Holders {
    /// The phase that `left` belongs to, and when its check began.
    phase: Option<(Phase, Time)>,
    /// Those that were not counted in this phase yet, and whether they serve clients.
    left: Vec<(Keyspace, bool)>,
    round: Round,
}

impl Holders {
    /// Returns whether the check of this phase has ended. After the first phase, it fences the
    /// holders.
    ///
    /// # Errors
    /// [`Stop`] if the database has keys, or its fence is late.
    pub fn check(&mut self, context: &mut Context<'_>, keyspace: &Keyspace) -> Result<bool, Stop> {
        let phase = context.job.phase;
        if self.phase.is_none_or(|(known, _)| known != phase) {
            let declared = Declarations::of_catalog(&context.cluster.metadata.catalog)?;
            let is_serving =
                |holder: &Keyspace| declared.iter().any(|serving| serving.id == holder.id);
            self.left = declared
                .holders_of(keyspace)
                .map(|holder| (holder.clone(), is_serving(holder)))
                .collect();
            self.phase = Some((phase, context.now));
        }
        while let Some((holder, is_serving)) = self.left.last() {
            // A reservation interrupts the clients of the database, so it is counted before that,
            // too.
            let counts = match phase {
                Phase::Checking => self.round.count(context, holder),
                _ => self.round.fence(context, holder, !holder.level.has_leader()),
            };
            let Some(counts) = counts else {
                let is_late =
                    self.phase.is_some_and(|(_, since)| context.now.since(since) >= FENCE_MAX);
                if is_late && phase != Phase::Checking {
                    return Err(Stop::Again(fences::describe_delay(context, holder)));
                }
                return Ok(false);
            };
            let number = keyspace.select.unwrap_or_default();
            if counts.keys.get(usize::from(number)).is_some_and(|keys| *keys > 0) {
                return Err(Stop::Fail(hides_keys(holder, *is_serving, number)));
            }
            self.left.pop();
        }
        Ok(true)
    }
}

fn hides_keys(holder: &Keyspace, is_serving: bool, number: u16) -> String {
    let Keyspace { name, id, .. } = holder;
    let (state, remedy) = if is_serving {
        ("", "move these keys with `MOVE`".to_owned())
    } else {
        (
            "the deleted ",
            format!(
                "delete its data with `quorate keyspace delete {name} --id {} --keep 0s`",
                id.0
            ),
        )
    };
    format!(
        "with `select = {number}`, the new keyspace would hide the keys that database {number} has in {state}keyspace \
         {name:?}: choose the number of an empty database, or first {remedy}"
    )
}
