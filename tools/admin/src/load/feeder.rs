//! The requests of a command to one job that loads data.
//!
//! **Invariant:** data is sent again only if no node has got it. After any doubt, the attempt ends.

use super::failed;
use crate::api::{Api, ApiRequest, decoded, repeated};
use bytes::Bytes;
use indicatif::ProgressBar;
use quorate_command::confirmation::Confirmation;
use quorate_command::connection::block_on;
use quorate_command::failure::Failure;
use quorate_command::output::{grouped, progress_line};
use quorate_control::jobs::{Feed, FeedRequest, Stop};
use quorate_management::{JobInfo, LoadRequest};
use quorate_membership::{Load, Merge};
use quorate_node::declaration::{DATABASES_MAX, Keyspace};
use quorate_types::codec::{Codec, decode_whole};
use quorate_types::{GroupId, Lock};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);
/// A heartbeat reaches another node long before the job gives up its command.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(5);
/// A node tries for 15 seconds to store a page.
const TIMEOUT: Duration = Duration::from_secs(25);

/// A job before its start.
pub(crate) struct Plan {
    pub request: LoadRequest,
    /// The databases of the source that it gets, with their numbers here. The two after those of
    /// clients have the functions and the scripts.
    pub databases: BTreeMap<u16, u16>,
    /// Answers the question of a job that is not approved at its start.
    pub confirmation: Confirmation,
}

impl Plan {
    /// A job that creates `keyspace`. With `merge`, it changes the one with this declaration and id
    /// instead.
    pub fn new(
        source: String,
        keyspace: &Keyspace,
        merge: Option<Merge>,
        len_bytes: u64,
    ) -> Result<Plan, Failure> {
        let load = Load {
            source,
            token: getrandom::u64().map_err(|error| Failure::new(error.to_string()))?,
            declaration: keyspace.for_new_shards().encoded(),
            into: merge.map(|merge| (keyspace.id, merge)),
            len_bytes,
            sealed: None,
            is_approved: true,
            overwrites_nothing: false,
            is_standby: false,
        };
        let code_databases = if keyspace.level.has_leader() { 2 } else { 0 };
        let databases =
            (0..DATABASES_MAX + code_databases).map(|number| (number, number)).collect();
        Ok(Plan {
            request: LoadRequest { load, keeps_rights: false, cluster: None },
            databases,
            confirmation: Confirmation { yes: false },
        })
    }
}

/// The declaration of a listed keyspace, with its id and its splits.
pub(crate) fn declaration_of(info: &quorate_management::KeyspaceInfo) -> Keyspace {
    Keyspace {
        id: GroupId(info.id),
        splits: info.shards.iter().copied().collect(),
        ..info.declaration.clone()
    }
}

/// The keys of one attempt, as the heartbeats report them.
#[derive(Clone, Copy, Default)]
struct Sent {
    /// `None` before the first attempt.
    epoch: Option<u32>,
    keys: u64,
    loaded: u64,
    compared: u64,
    /// Whether a heartbeat has found that the attempt has ended.
    is_over: bool,
}

pub(crate) struct Feeder<'a> {
    api: &'a Api,
    /// As of the last look.
    pub job: JobInfo,
    pub databases: BTreeMap<u16, u16>,
    token: u64,
    sent: Arc<Mutex<Sent>>,
    pub line: ProgressBar,
}

async fn post(
    api: &Api,
    path: &str,
    body: Bytes,
    timeout: Duration,
    can_repeat: bool,
) -> Result<Bytes, Failure> {
    api.exchange(&ApiRequest { method: http::Method::POST, path, body, timeout, can_repeat }).await
}

impl<'a> Feeder<'a> {
    pub async fn start(
        api: &'a Api,
        Plan { request, databases, .. }: Plan,
    ) -> Result<Feeder<'a>, Failure> {
        let started = repeated(async || {
            post(api, "/v1/loads", request.encoded().into(), TIMEOUT, true).await
        });
        let job = decoded(&started.await?)?;
        let line = progress_line("{elapsed:>4} {msg}");
        let feeder =
            Feeder { api, job, databases, token: request.load.token, sent: Arc::default(), line };
        // This thread keeps the job alive while the command reads or waits for its source.
        let heartbeats = send_heartbeats(
            api.another(),
            feeder.path(),
            feeder.token,
            Arc::downgrade(&feeder.sent),
        );
        std::thread::Builder::new().spawn(move || drop(block_on(heartbeats)))?;
        Ok(feeder)
    }

    fn path(&self) -> String {
        format!("/v1/jobs/{}/data", self.job.id)
    }

    /// Further requests belong to the current attempt of the job.
    pub fn begin_attempt(&self) {
        *self.sent.hold() = Sent { epoch: Some(self.job.attempt - 1), ..Sent::default() };
    }

    pub fn expect(&self, keys: u64) {
        self.sent.hold().keys = keys;
    }

    /// Lets a source with nothing to send learn that the job was canceled.
    pub fn check_alive(&self) -> Result<(), Stop> {
        if self.sent.hold().is_over {
            Err(Stop::Again("the attempt has ended".to_owned()))
        } else {
            Ok(())
        }
    }

    /// Adds to the progress.
    pub fn count(&self, loaded: usize, compared: usize) {
        let mut sent = self.sent.hold();
        sent.loaded += loaded as u64;
        sent.compared += compared as u64;
        let [loaded, compared, keys] = [sent.loaded, sent.compared, sent.keys].map(grouped);
        self.line
            .set_message(format!("loaded {loaded} and compared {compared} of about {keys} keys"));
    }

    /// Returns why the attempt must end, if so.
    pub async fn request(&self, feed: Feed) -> Result<Option<Stop>, Failure> {
        let (can_repeat, len_bytes) = match &feed {
            Feed::Values(values) => (values.effects.is_empty(), values.len_bytes()),
            Feed::Pairs(_) => (false, 0),
            _ => (true, 0),
        };
        let epoch = self.sent.hold().epoch.expect("an attempt has begun");
        let mut body = Vec::with_capacity(len_bytes);
        FeedRequest { token: self.token, epoch, feed }.encode(&mut body);
        let body = Bytes::from(body);
        let attempt =
            async || match post(self.api, &self.path(), body.clone(), TIMEOUT, can_repeat).await {
                Err(Failure::OutcomeUnknown(_)) => {
                    Ok(Some(Stop::Again("a node did not respond to the command".to_owned())))
                }
                response => decode_whole(response?).map_err(failed),
            };
        repeated(attempt).await
    }

    /// Sends data, or checks of it.
    pub async fn send(&self, feed: Feed) -> Result<(), Stop> {
        self.request(feed).await.map_err(fatal)?.map_or(Ok(()), Err)
    }
}

/// An error after which no other attempt helps.
pub(crate) fn fatal(error: impl std::fmt::Display) -> Stop {
    Stop::Fail(error.to_string())
}

/// Ends when the feeder is dropped.
async fn send_heartbeats(
    api: Api,
    path: String,
    token: u64,
    sent: Weak<Mutex<Sent>>,
) -> Result<(), Failure> {
    loop {
        tokio::time::sleep(HEARTBEAT_INTERVAL).await;
        let Some(sent) = sent.upgrade() else { return Ok(()) };
        let Sent { epoch: Some(epoch), keys, loaded, compared, .. } = *sent.hold() else {
            continue;
        };
        let request = FeedRequest { token, epoch, feed: Feed::Progress { keys, loaded, compared } };
        let Ok(body) = post(&api, &path, request.encoded().into(), HEARTBEAT_TIMEOUT, true).await
        else {
            continue;
        };
        let mut sent = sent.hold();
        sent.is_over |=
            sent.epoch == Some(epoch) && matches!(decode_whole::<Option<Stop>>(body), Ok(Some(_)));
    }
}
