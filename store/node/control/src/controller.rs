//! The entry of the core.

use crate::interface::{CallId, Cluster, Effect, Input, Notice, Outcome, Survey, Work};
use crate::jobs::{Jobs, RestoreLimits};
use crate::need::Need;
use crate::purge::Purges;
use crate::rejoin::{Retirements, obsolete_successor};
use crate::room::mark_full;
use quorate_membership::{Member, MemberCommand, Repair, Withheld};
use quorate_node::declaration::Change;
use quorate_node::shard_policy::{Observation, Proposal, ShardPolicy, Surroundings};
use quorate_types::{NodeId, Time, reach};
use std::collections::BTreeMap;
use std::time::Duration;

/// How often a controller looks for work, and repeats a proposal that has had no effect.
const INTERVAL: Duration = Duration::from_millis(500);
const CONFIRMATION_PAUSE_MAX: Duration = Duration::from_secs(2);
/// How often a purge that waits for the backup asks the members.
const BACKUP_INTERVAL: Duration = Duration::from_secs(30);
/// A survey counts as lost after this time.
const SURVEY_TIMEOUT: Duration = Duration::from_secs(15);

/// The settings of a controller.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// After this silence, others get the replicas of a member. `None`: never.
    pub repair_after: Option<Duration>,
    /// [`INDEX_GAP`](quorate_node::forced_recovery::INDEX_GAP), except in the simulator.
    pub index_gap: u64,
    /// [`RestoreLimits::DEFAULT`], except in the simulator.
    pub restore_limits: RestoreLimits,
    /// It differs between nodes and starts.
    pub seed: u64,
}

/// The decisions of one node.
pub struct Controller {
    repair: Repair,
    retirements: Retirements,
    /// The survey that the next decision about a member or a purge waits for, and until when.
    survey: Option<(CallId, Time)>,
    policy: ShardPolicy,
    jobs: Jobs,
    upkeep_at: Time,
    observe_at: Time,
    check_backup_at: Time,
    confirmation: Confirmation,
    purges: Purges,
    /// This node, until the metadata lists it like that.
    unannounced: Option<Box<Member>>,
}

/// The last proposal to confirm a version of the catalog, and the time until it is repeated.
#[derive(Default)]
struct Confirmation {
    version: u64,
    at: Time,
    pause: Duration,
}

impl Controller {
    #[must_use]
    pub fn new(now: Time, options: Options) -> Controller {
        Controller {
            repair: Repair::new(options.repair_after),
            retirements: Retirements::default(),
            survey: None,
            policy: ShardPolicy::default(),
            jobs: Jobs::new(options.seed, options.index_gap, options.restore_limits),
            upkeep_at: now,
            check_backup_at: now,
            observe_at: now + ShardPolicy::INTERVAL,
            confirmation: Confirmation::default(),
            purges: Purges::default(),
            unannounced: None,
        }
    }

    /// When [`Input::Tick`] is due.
    #[must_use]
    pub fn next_deadline(&self) -> Time {
        self.jobs.next_deadline().unwrap_or(self.upkeep_at).min(self.upkeep_at).min(self.observe_at)
    }

    /// Why replicas stay on silent members. Empty unless this node leads.
    #[must_use]
    pub fn withheld(&self) -> &BTreeMap<NodeId, Withheld> {
        self.repair.withheld()
    }

    /// Why replaced members are not retired. Empty unless this node leads.
    #[must_use]
    pub fn needs(&self) -> &BTreeMap<NodeId, Need> {
        self.retirements.needs()
    }

    /// Whether the next step can take long, because it reads data or plans moves.
    #[must_use]
    pub fn is_busy(&self) -> bool {
        self.survey.is_some() || self.jobs.next_deadline().is_some()
    }

    /// Handles an input, and appends the effects to `out`.
    pub fn step(&mut self, now: Time, cluster: &Cluster<'_>, input: Input, out: &mut Vec<Effect>) {
        match input {
            Input::Tick => {}
            Input::Announce(member) => {
                self.unannounced = Some(member);
                self.upkeep_at = now;
            }
            Input::Observed(shards) => self.split_and_move(now, cluster, &shards, out),
            Input::Done { call, outcome } => {
                match self.survey.take_if(|(survey, _)| *survey == call) {
                    Some(_) => {
                        if let Ok(Outcome::Survey(survey)) = outcome {
                            self.mark(now, cluster, &survey, out);
                            if let Some(command) = self.retirements.decide(now, cluster, &survey) {
                                out.push(Effect::Propose { command, notice: None });
                            }
                            if !self.purges.step(now, cluster, &survey, out) {
                                // The backup is not behind, so the next purge need not wait.
                                self.check_backup_at = now;
                            }
                        }
                    }
                    None => self.jobs.on_done(now, call, outcome),
                }
            }
        }

        self.confirm(now, cluster, out);
        if now >= self.upkeep_at {
            self.upkeep_at = now + INTERVAL;
            self.announce(cluster, out);
            self.watch_members(now, cluster, out);
            for command in obsolete_successor(cluster).into_iter().chain(mark_full(cluster)) {
                out.push(Effect::Propose { command, notice: None });
            }
            if self.purges.step(now, cluster, &Survey::new(), out) && now >= self.check_backup_at {
                self.check_backup_at = now + BACKUP_INTERVAL;
                self.begin_survey(now, out);
            }
        }

        if now >= self.observe_at {
            self.observe_at = now + ShardPolicy::INTERVAL;
            out.push(Effect::Observe);
        }

        self.jobs.advance(now, cluster, out);
    }

    /// Records in the metadata which catalog this node has in force, until it is there.
    fn confirm(&mut self, now: Time, cluster: &Cluster<'_>, out: &mut Vec<Effect>) {
        let lacks = |version| cluster.metadata.unconfirmed(version).any(|id| id == cluster.me);
        let last = &self.confirmation;
        // A node that is behind sees its proposals late. More of them would lengthen the log that
        // it has to get.
        let is_pending = lacks(last.version);
        let version = cluster.in_force;
        reach!("control: a confirmation waited for the one before", if is_pending && version > last.version);
        if !lacks(version) || is_pending && now.since(last.at) < last.pause {
            return;
        }
        let pause =
            if is_pending { (2 * last.pause).min(CONFIRMATION_PAUSE_MAX) } else { INTERVAL };
        self.confirmation = Confirmation { version, at: now, pause };
        out.push(Effect::Propose {
            command: MemberCommand::Confirm { id: cluster.me, version },
            notice: None,
        });
    }

    /// Updates the entry of this node. After that, an operator can change it for the next start.
    fn announce(&mut self, cluster: &Cluster<'_>, out: &mut Vec<Effect>) {
        let Some(own) = &self.unannounced else { return };
        let Some(listed) = cluster.metadata.present.get(&cluster.me) else { return };
        // Its successor has the name and the address, until this node is reinstated.
        if cluster.metadata.is_replaced(cluster.me) {
            return;
        }
        match MemberCommand::to_update(listed, own) {
            Some(command) => out.push(Effect::Propose { command, notice: None }),
            None => self.unannounced = None,
        }
    }

    fn watch_members(&mut self, now: Time, cluster: &Cluster<'_>, out: &mut Vec<Effect>) {
        let silent = cluster.absent().collect();
        let must_decide = self.repair.observe(now, &cluster.metadata, silent, cluster.leads);
        let may_retire = self.retirements.observe(now, cluster);
        self.survey.take_if(|(_, until)| *until <= now);
        if must_decide || may_retire {
            self.begin_survey(now, out);
        }
    }

    fn begin_survey(&mut self, now: Time, out: &mut Vec<Effect>) {
        if self.survey.is_none() {
            let call = self.jobs.next_call();
            self.survey = Some((call, now + SURVEY_TIMEOUT));
            out.push(Effect::Call { call, work: Work::Survey });
        }
    }

    fn mark(&mut self, now: Time, cluster: &Cluster<'_>, survey: &Survey, out: &mut Vec<Effect>) {
        let capacities = survey.iter().map(|(id, report)| (*id, report.capacity.clone())).collect();
        let command =
            self.repair.decide(now, &cluster.metadata, &capacities).filter(|_| cluster.leads);
        if let Some(command @ MemberCommand::Mark { id, is_dead }) = command {
            let notice = Some(Notice::Marked { member: cluster.name_of(id), is_dead });
            out.push(Effect::Propose { command, notice });
        }
    }

    fn split_and_move(
        &mut self,
        now: Time,
        cluster: &Cluster<'_>,
        shards: &[Observation],
        out: &mut Vec<Effect>,
    ) {
        let list = &cluster.metadata;
        let surroundings = Surroundings {
            me: cluster.me,
            list,
            declarations: &cluster.declarations,
            leads_list: cluster.leads,
            silent: list.voters().filter(|id| !cluster.liveness.responds(*id)).collect(),
            rooms: &cluster.rooms,
            unix_s: cluster.unix_s(),
        };

        for proposal in self.policy.step(now, &surroundings, shards) {
            match proposal {
                Proposal::Members(command) => out.push(Effect::Propose { command, notice: None }),
                Proposal::Split { keyspace: id, at, usage } => {
                    let Some(keyspace) =
                        cluster.declarations.iter().find(|keyspace| keyspace.id == id)
                    else {
                        continue;
                    };
                    let name = keyspace.name.clone();
                    let notice = Some(Notice::Split { keyspace: name.clone(), at, usage });

                    // A keyspace with a job refuses the split, and the policy proposes it again
                    // later.
                    let planned = Change::Split { name, at }.plan(list, cluster.me).ok();
                    let change = planned
                        .filter(|planned| planned.id == id)
                        .and_then(|planned| planned.change);
                    if let Some(change) = change {
                        out.push(Effect::Propose { command: change.into(), notice });
                    }
                }
            }
        }
    }
}
