//! Connects new state machines with the node: with its settings, its clients, and the threads around them.

use crate::apply_thread::Jobs;
use crate::busy_leader::BusyLeader;
use crate::clock::Clock;
use crate::config::NodeConfig;
use crate::inbox::Inbox;
use crate::shared::NodeShared;
use quorate_membership::Bootstrapper;
use quorate_node::declaration::DEFAULT_GROUP;
use quorate_node::{CrashRecovery, Machine};
use quorate_redis_data::STEPS_MAX;
use quorate_types::GroupId;
use std::sync::Arc;

pub struct MachineSetup<'a> {
    pub config: &'a NodeConfig,
    pub clock: Clock,
    pub shared: Arc<NodeShared>,
    /// Records the members, and the first voters and replicas of new keyspaces.
    pub bootstrapper: Bootstrapper,
    pub crash_recovery: CrashRecovery,
}

impl MachineSetup<'_> {
    /// Connects the machine of a group. `jobs` are those of its apply thread, and `inbox` is that of its executor.
    pub fn connect(&self, machine: &mut Machine, group: GroupId, jobs: &Arc<Jobs>, inbox: &Inbox) {
        match machine {
            Machine::Keys(machine) => {
                machine.set_maintenance(&self.config.maintenance);
                machine.set_first_request(self.shared.waiters.first());
                if group == DEFAULT_GROUP {
                    machine.set_bootstrapper(self.bootstrapper.clone());
                }
            }
            Machine::Redis(machine) => {
                machine.set_up(self.shared.pubsub.clone(), self.config.memory_meter.clone());
                let steps_max = self.config.script_instructions_max.unwrap_or(STEPS_MAX);
                let (jobs, inbox, shared) = (jobs.clone(), inbox.clone(), self.shared.clone());
                machine.set_supervisor(Arc::new(BusyLeader::new(
                    group, jobs, inbox, self.clock, shared, steps_max,
                )));
            }
        }
    }
}
