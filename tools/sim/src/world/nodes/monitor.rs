//! Gives the [`Monitor`] of each node its times and connections, and sends its messages.

use crate::scenario::DiskSettings;
use crate::world::environment::timing_seed::Topic;
use crate::world::{Local, World, coverage_points};
use quorate_control::monitor::{Effect, Monitor, Options, Protocols};
use quorate_node::declaration::DEFAULT_GROUP;
use quorate_node::{Group, Input, PeerMessage, Replica};
use quorate_redis_data::UnixMs;
use quorate_types::{NodeId, Time, reach};
use std::time::Duration;

/// A disk without a capacity has no scale, and simulated entries are small. So for the allowance of
/// a full node, its log writes a byte in this time.
const LOGGED_BYTE_NS: u64 = 200;

impl World {
    pub(crate) fn new_monitor(&mut self, id: NodeId) -> Monitor {
        let settings = &self.env.scenario.settings;
        let protocols = Protocols {
            probes: settings.failure_detector,
            links: settings.detours,
            clocks: self.env.compares_clocks(),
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
        self.maintain_disk(id);
        self.measure_disk(id);
        self.measure_memory(id);
        let metadata = self.host(id).up().known.list().clone();
        self.step_monitor(id, |monitor, now, unix, out| {
            monitor.poll(now, unix, &metadata, &connections, out);
        });
        self.follow_routes(id);
        self.ping_peers(id);
    }

    /// Does what the threads of the driver do on a disk with a capacity.
    fn maintain_disk(&mut self, id: NodeId) {
        let (running, disk) = self.hosts[&id].up_with_disk();
        if !disk.has_capacity() || running.log.has_failed() {
            return;
        }

        let bulk_load = self.env.scenario.settings.bulk_load;
        if bulk_load.is_some_and(|keyspace| !keyspace.has_leader())
            && running.workers.replicas().any(Replica::is_paused)
        {
            disk.allow_overflow();
        }

        if running.has_failed() && disk.may_lack_space() {
            reach!("sim: a log stopped because the tables had no space");
            running.log.stop(&mut self.env);
        } else {
            disk.reclaim();
        }
    }

    fn measure_disk(&mut self, id: NodeId) {
        let (running, disk) = self.hosts[&id].up_with_disk();
        let logged_bytes = match disk.has_capacity() {
            true => running.log.written_bytes() * DiskSettings::SCALE,
            false => self.env.now().0 / LOGGED_BYTE_NS,
        };
        let is_paused = running.group(DEFAULT_GROUP).is_some_and(Group::is_paused);
        let (free_bytes, room) = disk.measure();

        let disks = running.monitor.disks_mut();
        disks.on_logged(logged_bytes);
        disks.set_paused(is_paused);
        disks.on_measured(free_bytes, room);
    }

    /// The log or the tables of `id` may have grown.
    pub(crate) fn on_disk_written(&mut self, id: NodeId) {
        if !self.hosts.is_up(id) || !self.hosts[&id].disk.has_capacity() {
            return;
        }

        if self.host(id).disk.share_space() {
            self.measure_disk(id);
            self.advise(id);
        }

        // As in the driver, replicas without a leader release the log after each segment.
        let segment_bytes = self.env.scenario.settings.disk.segment_kib << 10;
        let Some(running) = &mut self.hosts[&id].running else { return };
        if running.log.take_growth(segment_bytes) {
            let groups: Vec<_> = running.workers.replicas().map(Replica::id).collect();
            for group in groups {
                self.step(id, Input::LogGrown { group });
            }
        }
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
