//! What a user may see of a status. Its health follows from what is left.
//!
//! **Invariant:** a tenant gets a new status with the fields that are listed here. So a new field
//! is hidden by default.

use crate::status::{
    BackupStatus, DiskStatus, Event, EventKind, NodeStatus, RefusalCause, SlowRequest,
};
use std::collections::BTreeSet;

/// The user that requests a status.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Reader {
    Root,
    /// It sees everything except keys.
    Operator,
    /// It sees the members, these keyspaces, and its own clients.
    Tenant {
        user: Option<String>,
        keyspaces: BTreeSet<String>,
    },
}

impl Reader {
    #[must_use]
    pub fn view(&self, status: &NodeStatus) -> NodeStatus {
        let mut view = match self {
            Reader::Root => return status.clone(),
            Reader::Operator => status.clone(),
            Reader::Tenant { user, keyspaces } => {
                let own = status
                    .busiest_clients
                    .iter()
                    .filter(|load| user.is_some() && load.client.user == *user);
                let mut view = of_keyspaces(status, keyspaces);
                view.busiest_clients = own.cloned().collect();

                let is_own = |name: &Option<String>| user.is_some() && name == user;
                view.users =
                    status.users.iter().filter(|report| is_own(&report.name)).cloned().collect();
                view.onsets
                    .retain(|onset| onset.subject.user.is_none() || is_own(&onset.subject.user));

                let all = view.keyspaces.iter_mut().flat_map(|keyspace| &mut keyspace.connections);
                for others in all.filter(|connections| connections.user != *user) {
                    others.user = None;
                }
                view
            }
        };
        let busiest =
            view.keyspaces.iter_mut().filter_map(|keyspace| keyspace.busiest_key.as_mut());
        busiest.for_each(|busiest| busiest.key = None);
        let shards = view.keyspaces.iter_mut().flat_map(|keyspace| &mut keyspace.shards);
        let scripts = shards.filter_map(|shard| shard.replica.as_mut()?.spanning_script.as_mut());
        scripts.for_each(|script| script.prefix = None);
        view.slow_requests =
            status.slow_requests.iter().filter_map(|request| self.slow_request(request)).collect();
        view
    }

    /// `None` if it may not know of the request.
    #[must_use]
    pub fn slow_request(&self, request: &SlowRequest) -> Option<SlowRequest> {
        match self {
            Reader::Root => Some(request.clone()),
            // An earlier user with other keyspaces may have had the same name.
            Reader::Tenant { user, keyspaces }
                if user.is_some()
                    && *user == request.client.user
                    && keyspaces.contains(&request.client.keyspace) =>
            {
                Some(request.clone())
            }
            Reader::Operator => Some(SlowRequest { key: None, ..request.clone() }),
            Reader::Tenant { .. } => None,
        }
    }
}

fn of_keyspaces(status: &NodeStatus, names: &BTreeSet<String>) -> NodeStatus {
    // These texts can name any keyspace.
    let hidden =
        |text: &Option<String>| text.as_ref().map(|_| "its operator can see why".to_owned());

    let mut keyspaces: Vec<_> = status
        .keyspaces
        .iter()
        .filter(|keyspace| names.contains(&keyspace.name))
        .cloned()
        .collect();

    // A connection is refused before its keyspace is known.
    let mut refusals = status.keyspaces.iter().flat_map(|keyspace| &keyspace.refusals);
    let connections = refusals.find(|refusal| refusal.cause == RefusalCause::Connections);
    for keyspace in &mut keyspaces {
        keyspace.refusals.retain(|refusal| {
            !matches!(refusal.cause, RefusalCause::NoKeyspace | RefusalCause::Connections)
        });
        keyspace.refusals.extend(connections.cloned());
    }

    let backup = |backup: &BackupStatus| BackupStatus {
        error: hidden(&backup.error),
        fork: hidden(&backup.fork),
        keyspaces: backup
            .keyspaces
            .iter()
            .filter(|keyspace| names.contains(&keyspace.name))
            .cloned()
            .collect(),
    };
    let onsets = status
        .onsets
        .iter()
        .filter(|onset| onset.subject.keyspace.as_ref().is_none_or(|name| names.contains(name)));

    // The visible fields are listed, so that a new field is hidden by default.
    NodeStatus {
        name: status.name.clone(),
        node_id: status.node_id.clone(),
        cluster_id: status.cluster_id.clone(),
        version: status.version.clone(),
        cluster_version: status.cluster_version,
        unix_s: status.unix_s,
        uptime_ms: status.uptime_ms,
        is_starting: status.is_starting,
        failure: hidden(&status.failure),
        cut_off_ms: status.cut_off_ms,
        rejoined_ms: status.rejoined_ms,
        absent_members: status.absent_members.clone(),
        access_control: status.access_control,
        redis_address: status.redis_address.clone(),
        pause: status.pause.clone(),
        members: status.members.clone(),
        keyspaces,
        disk: DiskStatus {
            syncing_ms: status.disk.syncing_ms,
            sync_us: status.disk.sync_us,
            ..DiskStatus::default()
        },
        sagas: status
            .sagas
            .iter()
            .filter(|sagas| names.contains(&sagas.keyspace))
            .cloned()
            .collect(),
        last_backup_unix_s: status.last_backup_unix_s,
        backup: status.backup.as_ref().map(backup),
        onsets: onsets.cloned().collect(),
        events: status.events.iter().filter_map(|event| visible_event(event, names)).collect(),
        ..NodeStatus::default()
    }
}

fn visible_event(event: &Event, names: &BTreeSet<String>) -> Option<Event> {
    let keyspaces: Vec<String> =
        event.keyspaces.iter().filter(|name| names.contains(*name)).cloned().collect();
    let is_visible = match event.kind {
        EventKind::Start | EventKind::Crash | EventKind::Rejoin => true,
        // Its text names no keyspace.
        EventKind::Election => !keyspaces.is_empty(),
        EventKind::Problem | EventKind::Resolved | EventKind::Job => {
            !keyspaces.is_empty() && keyspaces == event.keyspaces
        }
    };
    is_visible.then(|| Event { keyspaces, ..event.clone() })
}
