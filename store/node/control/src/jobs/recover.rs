//! Continues the shards whose majority is lost. The start of the job has given up the lost members,
//! which is its commit point. [`Recovery::plan`] derives each further step from the reports of the
//! survivors.

use super::runner::{Context, Runner};
use super::stop::Stop;
use crate::interface::{Cluster, Effect, Outcome, Work};
use quorate_membership::{MemberRefusal, Phase, Task};
use quorate_node::forced_recovery::{Obstacle, Plan, Recovery, Verdict};
use quorate_types::{GroupId, Time};
use std::collections::BTreeMap;
use std::time::Duration;

/// The time between two surveys.
const INTERVAL: Duration = Duration::from_millis(100);
/// A shard counts as having no copy when nothing else has changed for this long. A recovered shard
/// may still split.
const SETTLING: Duration = Duration::from_secs(3);
const NEW_CLUSTER: &str = "docs/operating/members.md#recover-from-a-lost-majority";

pub(super) struct Recover {
    index_gap: u64,
    survey_at: Time,
    /// The last plan, and since when it has been the same.
    last: (bool, BTreeMap<GroupId, Verdict>),
    changed_at: Time,
    is_done: bool,
}

/// Why a recovery cannot take its next step, and what the operator can do.
#[must_use]
pub fn describe_obstacle(cluster: &Cluster<'_>, obstacle: Obstacle) -> String {
    match obstacle {
        Obstacle::Responds(id) => {
            format!(
                "{} responds, so it is not lost: leave it out, or turn it off",
                cluster.name_of(id)
            )
        }
        Obstacle::Silent(id) if cluster.metadata.removed.contains_key(&id) => format!(
            "a shard needs the vote of the removed member {} ({id}): start it, or turn it off and name it, too",
            cluster.name_of(id)
        ),
        Obstacle::Silent(id) => format!(
            "{} does not respond or has failed, and may have newer data: restart it, or name it, too",
            cluster.name_of(id)
        ),
        Obstacle::Paused(id) => format!(
            "{} pauses because its disk is almost full, so it cannot confirm the loss: free space \
             there, until a quarter more than its reserve is free",
            cluster.name_of(id)
        ),
        Obstacle::Minority => {
            format!("the remaining nodes are no majority of the cluster: follow {NEW_CLUSTER}")
        }
        Obstacle::NoDefault => {
            format!("no remaining node has an intact copy of `default`: follow {NEW_CLUSTER}")
        }
        Obstacle::Refused(MemberRefusal::LastReplica) => {
            "only the lost nodes have a shard of a causal or eventual keyspace: start one of them, \
             or give it up with --allow-empty"
                .to_owned()
        }
        Obstacle::Refused(refusal) => {
            format!("the lost nodes cannot be removed ({refusal}): follow {NEW_CLUSTER}")
        }
    }
}

impl Recover {
    pub fn new(now: Time, index_gap: u64) -> Recover {
        Recover {
            index_gap,
            survey_at: now,
            last: Default::default(),
            changed_at: now,
            is_done: false,
        }
    }

    /// Whether only shards without a copy are left, for long enough.
    fn has_settled(&self, now: Time) -> bool {
        let (is_fenced, shards) = &self.last;
        let lack_copies = shards.values().all(|verdict| *verdict == Verdict::NoCopy);
        *is_fenced && lack_copies && now.since(self.changed_at) >= SETTLING
    }

    fn follow(
        &mut self,
        context: &mut Context<'_>,
        plan: Plan,
        allows_empty: bool,
    ) -> Result<(), Stop> {
        if (plan.is_fenced, &plan.shards) != (self.last.0, &self.last.1) {
            self.last = (plan.is_fenced, plan.shards.clone());
            self.changed_at = context.now;
        }
        self.is_done = plan.is_fenced && plan.shards.is_empty();
        let shards = named(context.cluster, &plan);
        if !self.is_done && self.has_settled(context.now) && !allows_empty {
            return Err(Stop::Fail(format!(
                "no node has a copy of {shards}. All other shards work. To restart these without their keys, add \
                 --allow-empty"
            )));
        } else if !plan.is_fenced {
            context.note("waits until all nodes have confirmed the loss".to_owned());
        } else if !self.is_done {
            context.note(format!("waits for a leader of {shards}"));
        }
        context.out.extend(plan.orders.into_iter().map(Box::new).map(Effect::Recover));
        Ok(())
    }
}

impl Runner for Recover {
    fn advance(&mut self, context: &mut Context<'_>) -> Result<(), Stop> {
        let Task::Recover { lost, allows_empty } = &context.job.task else {
            unreachable!("it is this kind of job")
        };
        if let Some((_, Outcome::Survey(survey))) = context.attempt.calls.take() {
            self.survey_at = context.now + INTERVAL;
            let reports = survey.into_iter().map(|(id, report)| (id, report.groups)).collect();
            let recovery = Recovery {
                lost: lost.clone(),
                allows_empty: *allows_empty && self.has_settled(context.now),
                index_gap: self.index_gap,
            };
            match recovery.plan(&context.cluster.metadata, &reports) {
                Ok(plan) => self.follow(context, plan, *allows_empty)?,
                Err(obstacle) => context.note(describe_obstacle(context.cluster, obstacle)),
            }
        }
        if self.is_done {
            context.enter(Phase::Done, None)?;
        } else if context.attempt.calls.is_idle() && context.now >= self.survey_at {
            context.call(0, Work::Survey);
        }
        Ok(())
    }
}

fn named(cluster: &Cluster<'_>, plan: &Plan) -> String {
    let name = |group: &GroupId| {
        let keyspace = cluster
            .declarations
            .hosted()
            .find(|keyspace| keyspace.id.keyspace() == group.keyspace());
        format!(
            "shard {} of {}",
            group.number(),
            keyspace.map_or("a new keyspace", |keyspace| &keyspace.name)
        )
    };
    plan.shards.keys().map(name).collect::<Vec<_>>().join(", ")
}
