//! Replaces a member. The start of the job has added the new one. The removal of the old one is the
//! commit point.
//!
//! **Invariant:** the cluster never tolerates fewer failures than before, because the new member
//! has its vote first. Only if the cluster has all the voters that it wants, the new member gets
//! the vote of the old one afterwards.

use super::runner::{Context, Runner};
use super::stop::Stop;
use crate::interface::{Outcome, Survey, Work};
use crate::removal::{Removal, RemovalRefusal};
use quorate_membership::{MemberStep, Phase, Task};
use quorate_node::declaration::DEFAULT_GROUP;
use quorate_types::{NodeId, Time, reach};
use std::time::Duration;

/// The time between two surveys.
const INTERVAL: Duration = Duration::from_millis(300);

#[derive(Default)]
pub(super) struct Replace {
    survey_at: Time,
}

/// What the job waits for.
enum Wait {
    Cluster(String),
    Operator(String),
}

impl Runner for Replace {
    fn advance(&mut self, context: &mut Context<'_>) -> Result<(), Stop> {
        let &Task::Replace { old, new, .. } = &context.job.task else {
            unreachable!("it is this kind of job")
        };
        let metadata = &context.cluster.metadata;
        let Some(member) = metadata.present.get(&new) else {
            let fate = if metadata.present.contains_key(&old) { "stays" } else { "too" };
            return Err(Stop::Fail(format!("the new member was removed, and the old one {fate}")));
        };
        if !member.has_started() {
            context.note(format!(
                "waits until the new member is started at {}",
                member.peer_address()
            ));
            return Ok(());
        }
        let Some((_, Outcome::Survey(survey))) = context.attempt.calls.take() else {
            if context.attempt.calls.is_idle() && context.now >= self.survey_at {
                context.call(0, Work::Survey);
            }
            return Ok(());
        };
        self.survey_at = context.now + INTERVAL;
        let step = next_step(context, &survey, old, new);
        context.attempt.progress.needs_operator = matches!(step, Err(Wait::Operator(_)));
        let of_new = survey.get(&new).and_then(|report| report.groups.get(&DEFAULT_GROUP));
        let has_vote = of_new.is_some_and(|group| group.members.is_voter(new));
        match step {
            // The removal can free a vote for the new member, so the next survey checks again.
            Ok(step @ Some(_)) if !has_vote => context.enter_with(Phase::Finishing, None, step)?,
            Ok(step) => context.enter_with(Phase::Done, None, step)?,
            Err(Wait::Cluster(note) | Wait::Operator(note)) => context.note(note),
        }
        Ok(())
    }
}

/// The removal, unless somebody else has removed the member.
fn next_step(
    context: &Context<'_>,
    survey: &Survey,
    old: NodeId,
    new: NodeId,
) -> Result<Option<MemberStep>, Wait> {
    let &Task::Replace { accepts_loss, is_forced, .. } = &context.job.task else {
        unreachable!("it replaces")
    };

    let cluster = context.cluster;
    let of_new = survey.get(&new).and_then(|report| report.groups.get(&DEFAULT_GROUP));
    if cluster.metadata.present[&new].is_learner {
        return Err(Wait::Operator(format!(
            "{} is a learner: promote it, or cancel the job",
            cluster.name_of(new)
        )));
    } else if of_new.is_none() {
        return Err(Wait::Cluster(format!("waits until {} responds", cluster.name_of(new))));
    } else if !of_new.is_some_and(|group| cluster.metadata.has_joined(new, &group.members)) {
        return Err(Wait::Cluster(format!(
            "waits until {} has caught up, and has its vote",
            cluster.name_of(new)
        )));
    } else if !cluster.metadata.present.contains_key(&old) {
        return Ok(None);
    }

    let removal = Removal::new(cluster, old);
    match removal.check(survey, is_forced) {
        Err(refusal @ RemovalRefusal::TooFewReplicas { .. }) => {
            return Err(Wait::Operator(refusal.to_string()));
        }
        Err(refusal @ RemovalRefusal::NoMajority) if cluster.liveness.responds(new) => {
            reach!("job: a replacement waited for a member that is down");
            let advice = "Start those that are down, or remove them";
            return Err(Wait::Operator(format!("{refusal}. {advice}")));
        }
        Err(refusal) => return Err(Wait::Cluster(refusal.to_string())),
        Ok(()) => {}
    }

    let name = cluster.name_of(old);
    let has_responded = survey.contains_key(&old);
    let is_last_replica = cluster.metadata.is_last_replica(old);
    if is_last_replica && (has_responded || !accepts_loss) {
        let note = format!(
            "no other member has all data that {name} has in a causal or eventual keyspace"
        );
        return Err(match has_responded {
            true => Wait::Cluster(note),
            false => Wait::Operator(format!(
                "{note}. Start it, or repeat the command with --accept-lost-data"
            )),
        });
    }
    match removal.risk_of_lost_writes().filter(|_| !has_responded && !accepts_loss) {
        Some(refusal) => Err(Wait::Operator(refusal.to_string())),
        None => Ok(Some(MemberStep::Remove { id: old, abandons: is_last_replica })),
    }
}
