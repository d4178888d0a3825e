//! Creates a keyspace that takes a database number from another one.

use super::holders::Holders;
use super::runner::{Context, Runner};
use super::stop::Stop;
use quorate_membership::{Phase, Task};
use quorate_node::declaration::{JobStep, Keyspace};

#[derive(Default)]
pub(super) struct Create {
    holders: Holders,
}

impl Runner for Create {
    fn advance(&mut self, context: &mut Context<'_>) -> Result<(), Stop> {
        let Task::Create { declaration } = &context.job.task else {
            unreachable!("it is this kind of job")
        };
        let keyspace = Keyspace::decode(declaration)?;
        if !self.holders.check(context, &keyspace)? {
            return Ok(());
        }
        Ok(match context.job.hidden {
            None => context.enter(Phase::Fencing, Some(&JobStep::Reserve { keyspace })),
            Some(hidden) => {
                context.enter(Phase::Done, Some(&JobStep::Publish { hidden, keyspace }))
            }
        }?)
    }
}
