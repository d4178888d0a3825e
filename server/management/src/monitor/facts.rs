//! The status of this node, without the fields that need a memory.

use super::keyspaces;
use super::names::Names;
use crate::jobs::{JobInfo, JobPhase};
use quorate_control::Need;
use quorate_driver::{
    BackupProgress, Handle, Keyspace, KeyspaceProgress, Member, MemberState, Requester, UserCounts,
    is_exposed,
};
use quorate_front_end::counters::Method;
use quorate_front_end::grpc::Code;
use quorate_front_end::sagas::{SagaCounters, Sagas};
use quorate_front_end::server::Server;
use quorate_health::status::{
    BackupStatus, CertificateStatus, ClientName, ConnectionStatus, DiskStatus, Event, EventKind,
    KeyspaceBackup, KeyspaceStatus, MemberStatus, MemoryStatus, PauseStatus, RepairWithheld,
    Restorable, SagaStatus, SlowRequest, UserUsage,
};
use quorate_health::{Counters, KeyspaceCounters, NodeStatus, UserCounters};
use quorate_membership::{ClusterMetadata, Load, Task, Withheld};
use quorate_node::AutoCompaction;
use quorate_os::{Process, available_memory_bytes};
use quorate_redis_server::{AccountUsage, Purpose};
use quorate_types::Lock;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// A member is suspected if it has no route for this long. The failure detector is slow on a node
/// that is cut off.
const UNREACHABLE: Duration = Duration::from_secs(4);

/// A status has this many slow requests of each kind, and the events of this many jobs.
const SLOW_REQUESTS_MAX: usize = 10;
const JOBS_MAX: usize = 20;

fn ms(duration: Duration) -> u64 {
    duration.as_millis() as u64
}

fn jobs(metadata: &ClusterMetadata) -> Vec<quorate_health::status::JobStatus> {
    let status = |(id, job)| {
        let info = JobInfo::of(metadata, id, job);
        let note = info.remark();
        let JobInfo { phase, summary, needs_operator, advanced_s, .. } = info;
        // A standby that follows is the normal state of its cluster.
        let is_follower = |load: &Load| load.is_standby && load.sealed.is_none();
        let is_load =
            matches!(&job.task, Task::Load(load) if load.into.is_some() && !is_follower(load));
        let is_partial = is_load && phase == JobPhase::Finishing;
        quorate_health::status::JobStatus {
            id,
            summary,
            is_load,
            is_partial,
            note,
            needs_operator,
            advanced_s,
        }
    };
    metadata.running_jobs().map(status).collect()
}

pub(super) fn status(server: &Server) -> NodeStatus {
    let handle = &server.handle;
    let options = &server.options;
    let members = handle.members();
    let default = server.default_keyspace().keyspace.local_view();
    let names = Names::new(&members, default.members().removed.values());
    let certificates = certificates(server, &members);
    let mut start_obstacles = options.monitor.start_obstacles.hold().clone();
    start_obstacles
        .extend(options.certificates.iter().filter_map(|(_, acceptor)| acceptor.file_error()));
    let failure = handle.failure().borrow().as_ref().map(ToString::to_string);
    let of_keyspace =
        |keyspace: Keyspace| keyspaces::status(handle, &keyspace, default.members(), &names);

    NodeStatus {
        name: handle.name().to_owned(),
        node_id: handle.node_id().to_string(),
        cluster_id: handle.cluster_id().to_string(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        cluster_version: server.cluster_version().0,
        unix_s: handle.unix_s(),
        uptime_ms: ms(handle.uptime()),
        failure,
        awaited_members: names.all(handle.awaited_members()),
        cut_off_ms: handle.cut_off_for().map(ms),
        repair_after_ms: handle.repair_after().map(ms),
        access_control: default.auth().is_enabled()
            || options.barrier.as_ref().is_some_and(|barrier| barrier.is_closed()),
        password_rotations: quorate_front_end::rotations(
            default.auth(),
            &handle.meters().passwords,
        ),
        redis_address: handle.redis_address(handle.node_id()).filter(|address| !address.is_empty()),
        pause: handle.pubsub().pause_left(false).map(|left| PauseStatus {
            left_ms: ms(left),
            has_reads: handle.pubsub().pause_left(true).is_some(),
        }),
        is_starting: !*options.monitor.has_caught_up.borrow(),
        is_exposed: options.monitor.is_exposed.get() == Some(&true),
        members: of_members(server, members, default.members(), &names),
        keyspaces: handle.keyspaces().map(of_keyspace).collect(),
        deleted_replicas: keyspaces::deleted_replicas(handle, default.members(), &names),
        catalog_version: default.members().catalog.version,
        jobs: jobs(default.members()),
        disk: disk(handle),
        scrub: crate::scrub::status(handle, handle.scrub_report()),
        memory: memory(server),
        connections: ConnectionStatus {
            open: options.connections.open() as u64,
            max: options.connections.max() as u64,
            open_files_max: Process::current().open_file_limit(),
        },
        certificates,
        start_obstacles,
        settings: settings(server),
        events: job_events(default.members(), handle.unix_s()),
        slow_requests: slow_requests(handle, SLOW_REQUESTS_MAX),
        sagas: options.sagas.as_ref().map(sagas).unwrap_or_default(),
        backup: handle.backup_progress().map(backup),
        ..NodeStatus::default()
    }
}

fn certificates(server: &Server, members: &[Member]) -> Vec<CertificateStatus> {
    let own = members.iter().filter(|member| member.id == server.handle.node_id());
    let urls =
        own.flat_map(|member| &member.client_urls).filter_map(|url| url.parse::<http::Uri>().ok());
    let secure = urls.filter(|url| url.scheme_str() == Some("https"));
    let hosts: Vec<String> =
        secure.filter_map(|url| Some(url.host()?.trim_matches(['[', ']']).to_owned())).collect();
    let mut certificates = Vec::new();
    for (port, acceptor) in &server.options.certificates {
        let Some(expires_at) = acceptor.expires_at() else { continue };
        // A wrong certificate for peers shows as broken links.
        let missing_hosts = if *port == "clients" && !acceptor.is_valid_for_any(&hosts) {
            hosts.clone()
        } else {
            Vec::new()
        };
        certificates.push(CertificateStatus {
            port: (*port).to_owned(),
            expires_unix_s: expires_at.as_secs(),
            missing_hosts,
        });
    }
    certificates
}

fn settings(server: &Server) -> BTreeMap<String, String> {
    let handle = &server.handle;
    let timing = handle.timing();
    let off = || "off".to_owned();
    let retention = match handle.auto_compaction() {
        AutoCompaction::Off => off(),
        AutoCompaction::Periodic { retention } => format!("{}s", retention.as_secs()),
        AutoCompaction::Revision { retention } => format!("{retention} revisions"),
    };
    let saga_hosts: Vec<&str> = server.options.saga_hosts.iter().map(String::as_str).collect();

    let all = [
        ("election-timeout", format!("{}ms", ms(timing.election_min))),
        (
            "lease-read-drift-ppm",
            timing.lease_read_drift_ppm.map_or_else(off, |ppm| ppm.to_string()),
        ),
        (
            "repair-after",
            handle.repair_after().map_or_else(off, |after| format!("{}s", after.as_secs_f64())),
        ),
        ("auto-compaction-retention", retention),
        ("quota-backend-bytes", handle.quota().len_bytes.to_string()),
        ("max-request-bytes", server.options.max_request_len_bytes.to_string()),
        (
            "listen-redis",
            handle
                .redis_address(handle.node_id())
                .filter(|address| !address.is_empty())
                .map_or_else(off, |_| "on".to_owned()),
        ),
        (
            "saga-hosts",
            if saga_hosts.is_empty() { "none".to_owned() } else { saga_hosts.join(",") },
        ),
        ("max-txn-ops", server.options.txn_operations_max.to_string()),
    ];
    let transition = handle.is_in_peer_transition().then(|| ("peer-transition", "on".to_owned()));
    all.into_iter().chain(transition).map(|(flag, value)| (flag.to_owned(), value)).collect()
}

fn job_events(metadata: &ClusterMetadata, now_s: u64) -> Vec<Event> {
    let event = |job: JobInfo| Event {
        unix_s: if job.phase.has_ended() { job.advanced_s } else { job.started_s },
        kind: EventKind::Job,
        topic: job.id.to_string(),
        text: format!("Job {} ({}): {}.", job.id, job.summary, job.phase.name()),
        keyspaces: job.keyspaces,
    };
    let newest =
        metadata.jobs.iter().rev().take(JOBS_MAX).map(|(id, job)| JobInfo::of(metadata, *id, job));
    newest
        .map(event)
        .filter(|event| event.unix_s + quorate_health::EVENTS_KEPT_S >= now_s)
        .collect()
}

fn client_name(Requester { address, user, keyspace }: Requester) -> ClientName {
    ClientName { address, user, keyspace }
}

/// Up to `count` that were slow themselves, and as many that have waited. The newest comes first.
pub(crate) fn slow_requests(handle: &Handle, count: usize) -> Vec<SlowRequest> {
    let shown = |request: quorate_driver::SlowRequest| SlowRequest {
        unix_s: request.unix_ms.unsigned_abs() / 1000,
        command: request.command.to_owned(),
        key: request.key,
        client: client_name(request.requester),
        took_us: request.took.as_micros() as u64,
        executed_us: request.executed.as_micros() as u64,
        cause: request.cause.name().to_owned(),
        len_bytes: request.len_bytes as u64,
    };
    handle.meters().clients.slow_requests(count).into_iter().map(shown).collect()
}

fn backup(progress: BackupProgress) -> BackupStatus {
    let of_keyspace = |(name, progress): (String, KeyspaceProgress)| {
        let seconds = |ms: i64| ms.max(0).unsigned_abs() / 1000;
        let restorable =
            progress.windows.first().zip(progress.windows.last()).map(|(first, last)| Restorable {
                from_unix_s: seconds(first.from_ms + 999),
                until_unix_s: seconds(last.until_ms),
                gap_end_unix_s: (first != last).then_some(seconds(last.from_ms + 999)),
            });
        KeyspaceBackup {
            name,
            shards: progress.shards,
            restorable,
            due_unix_s: seconds(progress.due_ms),
        }
    };
    BackupStatus {
        error: progress.error,
        fork: progress.fork,
        keyspaces: progress.keyspaces.into_iter().map(of_keyspace).collect(),
    }
}

fn of_members(
    server: &Server,
    members: Vec<Member>,
    list: &ClusterMetadata,
    names: &Names,
) -> Vec<MemberStatus> {
    let handle = &server.handle;
    let withheld = server.handle.withheld_repairs();
    let needs = handle.needed_members();
    let health = handle.member_health();
    let clocks_ahead_ms = handle.clocks_ahead_ms();
    let shutdowns = handle.member_shutdowns();
    let traffic = handle.meters().traffic.by_peer();
    let links = handle.links();

    let of_member = |member: Member| {
        let link = links.get(&member.id);
        let is_replaced = member.is_learner && list.is_replaced(member.id);
        let round_trip_us =
            traffic.get(&member.id).map(|traffic| traffic.round_trip_us.load(Ordering::Relaxed));
        MemberStatus {
            id: member.id.to_string(),
            name: names.of(member.id),
            has_started: !member.name.is_empty(),
            peer_address: member.peer_address().to_owned(),
            weight: member.weight.max(1),
            is_learner: member.is_learner,
            supported_cluster_version: member.version.0,
            is_suspected: health
                .get(&member.id)
                .is_some_and(|health| health.state != MemberState::Alive)
                || link.is_some_and(|link| link.via.is_none() && link.silent_for >= UNREACHABLE),
            is_dead: list.dead.contains(&member.id),
            is_replaced,
            needs_removal: matches!(needs.get(&member.id), Some(Need::Writes(_))),
            repair_withheld: withheld.get(&member.id).map(|reason| match reason {
                Withheld::Outage => RepairWithheld::Outage,
                Withheld::AfterOutage => RepairWithheld::AfterOutage,
                Withheld::TooFewNodes => RepairWithheld::TooFewNodes,
                Withheld::NoRoom(id) => RepairWithheld::NoRoom { node: names.of(*id) },
            }),
            silent_ms: link.map_or(0, |link| ms(link.silent_for)),
            via: link.and_then(|link| link.via).map(|id| names.of(id)),
            shut_down_ms: shutdowns.get(&member.id).copied().map(ms),
            late_round_trips: 0,
            suspicions: 0,
            round_trip_us: round_trip_us.filter(|us| *us > 0),
            clock_ahead_ms: clocks_ahead_ms.get(&member.id).copied(),
            client_urls: member.client_urls,
            region: Some(member.region).filter(|region| !region.is_empty()),
        }
    };

    let mut all: Vec<MemberStatus> = members.into_iter().map(of_member).collect();
    all.sort_by(|left, right| left.name.cmp(&right.name));
    all
}

fn disk(handle: &Handle) -> DiskStatus {
    let free = handle.free_space();
    let data_dir = handle.data_dir().and_then(|dir| std::path::absolute(dir).ok());
    DiskStatus {
        data_dir: data_dir.map(|dir| dir.display().to_string()),
        free_bytes: free.map(|free| free.len_bytes),
        reserve_bytes: free.map_or(0, |free| free.reserve_len_bytes),
        log_len_bytes: handle.log_counters().disk_len_bytes,
        syncing_ms: ms(handle.meters().pressure.syncing_for()),
        ..DiskStatus::default()
    }
}

fn memory(server: &Server) -> MemoryStatus {
    let limit = &server.options.memory;
    let process = Process::current().memory().ok();
    let mut accounts = limit.accounts().usage();
    accounts.sort_by_key(|account| std::cmp::Reverse(account.held_bytes));
    let user = |account: &AccountUsage| UserUsage {
        name: account.user.clone(),
        connections: account.connections as u64,
        memory_bytes: account.held_bytes as u64,
    };
    MemoryStatus {
        resident_bytes: process.map(|memory| memory.resident_bytes),
        footprint_bytes: limit.footprint_bytes(),
        was_unaccounted: limit.was_unexplained(),
        limit_bytes: available_memory_bytes(),
        max_bytes: Some(limit.max()).filter(|max| *max > 0),
        is_full: limit.is_full() || server.handle.own_memory_is_full(),
        full_in_s: None,
        data_bytes: server.handle.redis_usage().iter().map(|shard| shard.len_bytes).sum(),
        storage_bytes: server.handle.storage_memory_bytes(),
        program_bytes: process.and_then(|memory| memory.file_bytes),
        copy_room_bytes: server.handle.capacity().free_bytes,
        pool_bytes: limit.pool().len_bytes() as u64,
        work_bytes: limit.pool().held_bytes(Purpose::Work) as u64,
        client_bytes: accounts.iter().map(|account| account.held_bytes as u64).sum(),
        users: accounts.iter().take(10).map(user).collect(),
    }
}

fn sagas(sagas: &Sagas) -> Vec<SagaStatus> {
    sagas
        .all()
        .into_iter()
        .map(|(keyspace, driver)| saga_status(keyspace, driver.counters()))
        .collect()
}

fn saga_status(keyspace: String, counters: &SagaCounters) -> SagaStatus {
    let read = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
    SagaStatus {
        keyspace,
        driven: read(&counters.driven),
        late: read(&counters.late),
        needing_operator: read(&counters.stuck),
        restored: read(&counters.restored),
        late_instances: read(&counters.late_instances),
        lost_replies: counters.lost_replies.recent(),
        failed_reads: counters.failed_reads.recent(),
    }
}

/// The counters for the keyspaces in `status`. The catalog may have changed since then.
pub(super) fn take_counters(server: &Server, status: &NodeStatus) -> Counters {
    let of_keyspace = |reported: &KeyspaceStatus| match server.handle.keyspace(&reported.name) {
        Some(keyspace) if keyspace.id() == reported.declaration.id => KeyspaceCounters {
            requests: keyspace.request_counts(),
            refusals: keyspace.responses().take_refusals(),
            reads: keyspace.responses().reads.swap(0, Ordering::Relaxed),
            writes: keyspace.responses().writes.swap(0, Ordering::Relaxed),
            sampled_keys: keyspace.take_sampled_keys(),
        },
        _ => KeyspaceCounters {
            requests: vec![0; reported.shards.len()],
            ..KeyspaceCounters::default()
        },
    };
    let syncs = server.handle.meters().log_sync.counted();
    let mut handled = server.counters.all_handled();
    let backups =
        handled.find(|(method, code, _)| (*method, *code) == (Method::Snapshot, Code::Ok));
    let (segments, retransmitted) = quorate_os::tcp_segments().unwrap_or_default();
    let clients = server.handle.meters().clients.take_requests().into_iter();
    Counters {
        syncs: syncs.count,
        segments,
        retransmitted,
        clients: clients.map(|(client, requests)| (client_name(client), requests)).collect(),
        users: server.handle.meters().users.take().into_iter().map(user_counters).collect(),
        sync_us: syncs.sum.as_micros() as u64,
        backups: backups.map_or(0, |(_, _, count)| count),
        keyspaces: status.keyspaces.iter().map(of_keyspace).collect(),
    }
}

fn user_counters(UserCounts { user, outcomes, errors, has_messages }: UserCounts) -> UserCounters {
    UserCounters {
        name: user,
        succeeded: outcomes.succeeded,
        latencies: outcomes.latencies,
        errors,
        has_messages,
    }
}

/// Finds out in the background whether other machines can reach this node's client URLs.
pub(super) fn resolve_exposure(server: &Server) {
    let monitor = server.options.monitor.clone();
    let me = server.handle.node_id();
    let own = server.handle.members().into_iter().filter(|member| member.id == me);
    let mut urls = server.options.advertise_client_urls.clone();
    urls.extend(own.flat_map(|member| member.client_urls));
    let resolve = move || {
        let mut addresses =
            urls.iter().filter_map(|url| Some(url.split_once("://")?.1.trim_end_matches('/')));
        let _ = monitor.is_exposed.set(addresses.any(is_exposed));
    };
    // A runtime would wait for it at the exit. Without a thread, the node counts as not exposed.
    let _ = std::thread::Builder::new().name("resolver".to_owned()).spawn(resolve);
}
