//! Gives the [`Monitor`] of each node its times and connections, and sends its messages.

use crate::world::environment::timing_seed::Topic;
use crate::world::{Local, World, coverage_points};
use quorate_control::monitor::{Effect, Monitor, Options, Protocols};
use quorate_node::declaration::DEFAULT_GROUP;
use quorate_node::{Input, PeerMessage};
use quorate_redis_data::UnixMs;
use quorate_types::{NodeId, Time};
use std::time::Duration;

/// Simulated entries are small. So for the allowance of a full node, its log writes a byte in this
/// time.
const LOGGED_BYTE_NS: u64 = 200;

impl World {
    pub(crate) fn new_monitor(&mut self, id: NodeId) -> Monitor {
        let settings = &self.env.scenario.settings;
        let protocols = Protocols {
            probes: settings.failure_detector,
            links: settings.detours,
            clocks: self.env.checks.has_shards(),
        };
        let seed = self.env.timeline.decide(Topic::Detector, id).next_u64();
        let local = self.hosts[&id].clock.local(self.env.now());
        Monitor::new(
            id,
            local,
            Options { seed, phi_threshold: None, protocols, connect_time: Duration::ZERO },
        )
    }

    pub(crate) fn poll_monitor(&mut self, id: NodeId) {
        let connections = self.connections(id);
        let logged_bytes = self.env.now().0 / LOGGED_BYTE_NS;
        let (running, disk) = self.hosts[&id].up_with_disk();
        running.monitor.disks_mut().on_logged(logged_bytes);
        running.monitor.disks_mut().on_measured(disk.free_bytes(), disk.room());
        let metadata = running.known.list().clone();
        self.step_monitor(id, |monitor, now, unix, out| {
            monitor.poll(now, unix, &metadata, &connections, out);
        });
        self.follow_routes(id);
    }

    pub(crate) fn on_monitor_timer(&mut self, id: NodeId, at: Time) {
        if self.host(id).up().monitor_timer.expire(at) {
            self.step_monitor(id, |monitor, now, _, out| monitor.tick(now, out));
        }
    }

    /// `sent_at` is on the clock of `id`.
    pub(crate) fn send_to_monitor(
        &mut self,
        id: NodeId,
        from: NodeId,
        sent_at: Time,
        message: PeerMessage,
    ) {
        self.step_monitor(id, |monitor, now, unix, out| {
            // The sender knows the time of this node from an earlier message, which took about as
            // long.
            let earliest = Time(sent_at.0.saturating_sub(now.since(sent_at).as_nanos() as u64));
            monitor.on_message(now, unix, from, earliest, message, out);
        });
    }

    fn step_monitor(
        &mut self,
        id: NodeId,
        step: impl FnOnce(&mut Monitor, Time, UnixMs, &mut Vec<Effect>),
    ) {
        let now = self.env.now();
        let host = &mut self.hosts[&id];
        let local = host.clock.local(now);
        let unix = host.wall_clock.unix(now);
        let mut effects = Vec::new();
        step(&mut host.up().monitor, local, unix, &mut effects);
        if let Some(deadline) = host.up().monitor.next_deadline() {
            let at = host.clock.when(deadline).max(Time(now.0 + 1));
            if host.up().monitor_timer.set(at) {
                self.env.timeline.schedule_local_at(
                    host.incarnation(),
                    at,
                    Local::MonitorTick { at },
                );
            }
        }
        for effect in effects {
            match effect {
                Effect::Send { to, message } => self.send(id, to, DEFAULT_GROUP, &message),
                Effect::Report { to, report } => {
                    self.send_directly(id, to, DEFAULT_GROUP, &PeerMessage::Links(report));
                }
                Effect::BecameFull { member } => {
                    coverage_points::LOW_DISK_REPORTED.reach();
                    self.env.timeline.note(id, || format!("it learns that node {member} is full"));
                }
                Effect::RoundTrip { .. }
                | Effect::MemberChanged { .. }
                | Effect::ClockChanged { .. } => {}
            }
        }
    }

    /// Passes the advice of the monitor to the shards. The node can crash at each effect.
    pub(crate) fn advise(&mut self, id: NodeId) {
        let running = self.host(id).up();
        for input in running.monitor.advise(&running.known, &mut running.advice) {
            match &input {
                Input::Suspected { members } => {
                    if !members.is_empty() {
                        coverage_points::SUSPECTED.reach();
                    }
                    self.env.timeline.note(id, || format!("it suspects {members:?}"));
                }
                Input::Unreachable { members } => {
                    self.env.timeline.note(id, || format!("it cannot reach {members:?}"));
                }
                _ => {}
            }
            self.step(id, input);
        }
    }
}
