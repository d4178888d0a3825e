//! Common rules for all calls: the endpoint, the deadline, and whether to repeat a call.
//!
//! **Problem.** An endpoint can be down, hang, or lose the response. **Idea.** A call has a single
//! deadline. A read without a response is repeated on the next endpoint. While there are untried
//! endpoints, each one gets an equal share of the remaining time, so that one hanging server does
//! not use it up. A write is repeated if it was certainly never sent, or if it has a number by
//! which the cluster recognizes it (see [`crate::once`]). **Invariant.** A write without a number
//! is sent at most once.

use std::hash::{BuildHasher, RandomState};
use std::pin::Pin;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use quorate_resilience::Backoff;
use quorate_tls::{Connector, HTTP_2, SecureDial, socket_path};
use quorate_types::Rng;
use tokio::time::{Instant, sleep, timeout};
use tonic::metadata::{Ascii, MetadataMap, MetadataValue};
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Request, Response, Status};

use crate::error::{Delivery, delivery, is_cut_off};
use crate::once::{self, Allocation, Number, Once};
use crate::reason::Reason;
use crate::{Config, Error, Routing, config, pb};

/// Selects the keyspace of a request.
pub(crate) const KEYSPACE_HEADER: &str = "quorate-keyspace";
/// A session's token, in requests and responses.
pub(crate) const SESSION_HEADER: &str = "quorate-session";
pub(crate) const TOKEN_HEADER: &str = "token";

/// The maximum number of attempts, however long the timeout is.
const MAX_ATTEMPTS: u32 = 64;
const PAUSES: Backoff =
    Backoff { first: Duration::from_millis(25), max: Duration::from_millis(500) };
/// A write that no endpoint has got is repeated only with this much time left. An attempt that
/// reaches the deadline would turn "nothing was changed" into an unknown outcome.
const WRITE_TIME_MIN: Duration = Duration::from_millis(100);

/// The pause after this many consecutive failures. It is random, so that clients do not return
/// together.
pub(crate) fn pause(pauses: Backoff, failures: u32) -> Duration {
    // Each state has other random keys.
    pauses.pause(failures, &mut Rng::new(RandomState::new().hash_one(failures)))
}

/// A call's name, and whether it can be repeated.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Rpc {
    pub(crate) name: &'static str,
    pub(crate) writes: bool,
    /// Whether a write can have a number in the client's session.
    may_be_numbered: bool,
    /// Each attempt gets at least this fraction (1/n) of the remaining time.
    shares_max: usize,
}

impl Rpc {
    /// A healthy node can need seconds for a password, as when all clients return after a restart.
    /// With equal shares, no node of a large cluster would finish.
    const LOGIN: Rpc = Rpc { shares_max: 2, ..Rpc::read("authenticate") };

    pub(crate) const fn read(name: &'static str) -> Self {
        Rpc { name, writes: false, may_be_numbered: false, shares_max: usize::MAX }
    }

    pub(crate) const fn write(name: &'static str) -> Self {
        Rpc { writes: true, may_be_numbered: true, ..Rpc::read(name) }
    }

    /// A write that cannot be numbered.
    pub(crate) const fn write_once(name: &'static str) -> Self {
        Rpc { writes: true, ..Rpc::read(name) }
    }

    pub(crate) fn failed(self, status: Status, delivery: Delivery) -> Error {
        match delivery {
            Delivery::Refused => Error::Refused { call: self.name, source: status },
            Delivery::NoResponse if self.writes => {
                Error::OutcomeUnknown { call: self.name, source: status }
            }
            Delivery::NoResponse | Delivery::NeverSent => {
                Error::Unavailable { call: self.name, source: status }
            }
        }
    }
}

/// One attempt. Returns the headers of the response.
type Sending<'a> = Pin<Box<dyn Future<Output = Result<MetadataMap, Status>> + Send + 'a>>;
/// Makes an attempt with these headers.
type Attempt<'a> = dyn Fn(Channel, Request<()>) -> Sending<'a> + Sync + 'a;

/// The connections, and the common headers of all requests.
pub(crate) struct Core {
    channels: Vec<Channel>,
    /// The first channel of the next call, modulo the number of channels.
    current: AtomicUsize,
    config: Config,
    keyspace: Option<MetadataValue<Ascii>>,
    session: Mutex<Option<MetadataValue<Ascii>>>,
    token: Mutex<Option<MetadataValue<Ascii>>>,
    once: Once,
}

/// Creates a channel for each endpoint. Reads the certificates if one of them uses TLS.
fn channels(config: &Config) -> Result<Vec<Channel>, Error> {
    let scheme = if config.tls.is_some() { "https" } else { "http" };
    let endpoints: Vec<Endpoint> = config
        .endpoints
        .iter()
        .map(|text| config::endpoint(text, scheme, config.connect_timeout))
        .collect::<Result<_, Error>>()?;
    let is_secure = |endpoint: &Endpoint| endpoint.uri().scheme_str() == Some("https");
    if !endpoints.iter().any(is_secure) {
        return Ok(endpoints.iter().map(Endpoint::connect_lazy).collect());
    }
    let connector = Connector::new(&config.tls.clone().unwrap_or_default(), HTTP_2)?;
    let open = |(endpoint, text): (&Endpoint, &String)| {
        if !is_secure(endpoint) {
            return endpoint.connect_lazy();
        }
        let socket = socket_path(text).map(|_| text.clone());
        endpoint.connect_with_connector_lazy(SecureDial { connector: connector.clone(), socket })
    };
    Ok(endpoints.iter().zip(&config.endpoints).map(open).collect())
}

impl Core {
    /// Checks the settings. Connections are opened when they are first needed.
    pub(crate) fn new(config: Config) -> Result<Self, Error> {
        if config.endpoints.is_empty() {
            return Err(Error::NoEndpoint);
        }
        let channels = channels(&config)?;
        Ok(Core {
            channels,
            current: AtomicUsize::new(0),
            keyspace: header("keyspace", config.keyspace.as_deref())?,
            session: Mutex::new(header("session", config.session.as_deref())?),
            token: Mutex::new(None),
            once: Once::default(),
            config,
        })
    }

    /// The newest session token that a server sent.
    pub(crate) fn session(&self) -> Option<String> {
        locked(&self.session).as_ref().and_then(|token| token.to_str().ok()).map(str::to_owned)
    }

    /// Calls `send` as often as the rules allow, and returns the response.
    pub(crate) async fn call<T, R, F>(
        &self,
        call: Rpc,
        message: T,
        send: impl Fn(Channel, Request<T>) -> F + Sync,
    ) -> Result<R, Error>
    where
        T: Clone + Sync,
        R: Send,
        F: Future<Output = Result<Response<R>, Status>> + Send,
    {
        let reply = Mutex::new(None);
        let send = |channel: Channel, headers: Request<()>| -> Sending<'_> {
            let sending = send(channel, headers.map(|()| message.clone()));
            Box::pin(async {
                let (headers, response, _) = sending.await?.into_parts();
                *locked(&reply) = Some(response);
                Ok(headers)
            })
        };
        self.repeat(call, &send).await?;
        let reply = locked(&reply).take();
        Ok(reply.expect("a successful attempt has stored it"))
    }

    /// The part of [`Core::call`] that is the same for all messages, so that it is compiled once.
    async fn repeat(&self, call: Rpc, send: &Attempt<'_>) -> Result<(), Error> {
        let deadline = Instant::now() + self.config.timeout;
        self.log_in_if_needed(deadline).await?;
        match self.numbered(call, deadline, send).await {
            Err(Error::Refused { source, .. }) if self.token_was_rejected(&source) => {
                self.log_in(deadline).await?;
                self.numbered(call, deadline, send).await
            }
            outcome => outcome,
        }
    }

    /// Gives a write its number, and a new one if its session has expired.
    async fn numbered(
        &self,
        call: Rpc,
        deadline: Instant,
        send: &Attempt<'_>,
    ) -> Result<(), Error> {
        for is_last in [false, true] {
            let number =
                if call.may_be_numbered { self.number(call, deadline).await? } else { None };
            let outcome = self.attempts(call, deadline, number.as_ref(), send).await;
            let reason = match &outcome {
                Err(Error::Refused { source, .. } | Error::OutcomeUnknown { source, .. }) => {
                    Reason::of(source)
                }
                _ => return outcome,
            };
            let is_gone = number.as_ref().is_some_and(|number| number.session_is_gone(reason));
            match outcome {
                Err(Error::Refused { .. }) if is_gone && !is_last => {}
                Err(Error::Refused { source, .. }) if reason == Some(Reason::ResponseNotKept) => {
                    return Err(Error::ResponseLost { call: call.name, source });
                }
                _ => return outcome,
            }
        }
        unreachable!("the last turn returns")
    }

    /// A number for a write, or none if it can be sent only once.
    async fn number(&self, call: Rpc, deadline: Instant) -> Result<Option<Number<'_>>, Error> {
        if !self.config.exactly_once {
            return Ok(None);
        }
        for _ in 0..2 {
            match self.once.next() {
                Allocation::Number(number) => return Ok(Some(number)),
                Allocation::Nothing => return Ok(None),
                Allocation::MustOpen => {
                    let _opening = self.once.opening.lock().await;
                    if self.once.must_open() {
                        match self.open_session(call, deadline).await {
                            // A quota, for example. This write is sent only once, and the next one
                            // asks again.
                            Err(Error::Refused { .. }) => return Ok(None),
                            opened => opened?,
                        }
                    }
                }
            }
        }
        Ok(None)
    }

    async fn open_session(&self, write: Rpc, deadline: Instant) -> Result<(), Error> {
        let send = |channel: Channel, mut headers: Request<()>| -> Sending<'_> {
            headers.metadata_mut().insert(once::HEADER, MetadataValue::from_static(once::OPEN));
            Box::pin(async {
                let request = headers.map(|()| pb::StatusRequest {});
                let response =
                    pb::maintenance_client::MaintenanceClient::new(channel).status(request).await?;
                self.once.opened(response.metadata());
                Ok(response.into_parts().0)
            })
        };
        // An error names what the caller has requested. That write was not sent, so nothing was
        // changed.
        let call = Rpc::read(write.name);
        match self.attempts(call, deadline, None, &send).await {
            Err(Error::Refused { source, .. })
                if matches!(source.code(), Code::PermissionDenied | Code::Unimplemented) =>
            {
                // A user without this permission can still write.
                self.once.opened(&MetadataMap::new());
                Ok(())
            }
            outcome => outcome,
        }
    }

    /// As [`crate::Client::close_write_session`].
    pub(crate) async fn close_session(&self) -> Result<(), Error> {
        let Some(header) = self.once.close() else { return Ok(()) };
        let send = |channel: Channel, mut headers: Request<()>| -> Sending<'_> {
            headers.metadata_mut().insert(once::HEADER, header.clone());
            Box::pin(async {
                let request = headers.map(|()| pb::StatusRequest {});
                let response =
                    pb::maintenance_client::MaintenanceClient::new(channel).status(request).await?;
                Ok(response.into_parts().0)
            })
        };
        self.repeat(Rpc::read("close the write session"), &send).await
    }

    async fn attempts(
        &self,
        call: Rpc,
        deadline: Instant,
        number: Option<&Number<'_>>,
        send: &Attempt<'_>,
    ) -> Result<(), Error> {
        let may_go_on = !call.writes || number.is_some();
        let mut attempt = 0;
        let mut rounds = 0;
        let mut may_be_done = false;

        loop {
            let untried = self.channels.len().saturating_sub(attempt as usize).max(1);
            let left = deadline.saturating_duration_since(Instant::now());
            let share = if !may_go_on { left } else { left / untried.min(call.shares_max) as u32 };
            let (index, channel) = self.pick(attempt);

            let mut request = Request::new(());
            self.add_headers(request.metadata_mut());
            if let Some(number) = number {
                request.metadata_mut().insert(once::HEADER, number.header());
            }
            request.set_timeout(share);
            let outcome = timeout(share, send(channel, request)).await;
            attempt += 1;
            let status = match outcome {
                Ok(Ok(headers)) => {
                    self.remember_session(&headers);
                    return Ok(());
                }
                Ok(Err(status)) => status,
                Err(_) => Status::deadline_exceeded("no response in time"),
            };
            let delivery = delivery(&status);
            let may_repeat = match delivery {
                Delivery::Refused => false,
                Delivery::NeverSent => {
                    self.config.waits_for_majority
                        || self.channels.len() > 1
                        || !is_cut_off(&status)
                }
                Delivery::NoResponse => may_go_on && is_transient(&status),
            };
            if delivery != Delivery::Refused {
                self.leave(index);
            }

            let all_tried = attempt as usize >= self.channels.len();
            rounds += u32::from(all_tried);
            let wait = if all_tried { pause(PAUSES, rounds) } else { Duration::ZERO };
            let is_unsent =
                all_tried && call.writes && !may_be_done && delivery == Delivery::NeverSent;
            let needed = if is_unsent { WRITE_TIME_MIN } else { Duration::ZERO };
            let mut repeats =
                may_repeat && attempt < MAX_ATTEMPTS && Instant::now() + wait + needed < deadline;
            if repeats && all_tried {
                sleep(wait).await;
                // A busy machine sleeps longer.
                repeats = Instant::now() + needed < deadline;
            }
            if !repeats {
                // The result of the last attempt says nothing about earlier ones.
                let speaks_for_all = !may_be_done || Reason::ResponseNotKept.explains(&status);
                return Err(call
                    .failed(status, if speaks_for_all { delivery } else { Delivery::NoResponse }));
            }
            may_be_done |= call.writes && delivery == Delivery::NoResponse;
        }
    }

    fn pick(&self, attempt: u32) -> (usize, Channel) {
        let begin_anew = attempt == 0 && self.config.routing == Routing::RoundRobin;
        let turn = if begin_anew {
            self.current.fetch_add(1, Ordering::Relaxed)
        } else {
            self.current.load(Ordering::Relaxed)
        };
        let index = turn % self.channels.len();
        (index, self.channels[index].clone())
    }

    /// Makes later calls start with the next endpoint.
    pub(crate) fn move_on(&self) {
        self.current.fetch_add(1, Ordering::Relaxed);
    }

    /// Makes later calls start with the next endpoint, unless another call has already done it.
    pub(crate) fn leave(&self, index: usize) {
        let turn = self.current.load(Ordering::Relaxed);
        if turn % self.channels.len() == index {
            let next = turn.wrapping_add(1);
            // If this fails, another call has already moved on.
            let _ = self.current.compare_exchange(turn, next, Ordering::Relaxed, Ordering::Relaxed);
        }
    }

    /// A channel for a stream, and its number for [`Core::leave`]. Logs in first if necessary.
    pub(crate) async fn stream_channel(&self) -> Result<(usize, Channel), Error> {
        self.log_in_if_needed(Instant::now() + self.config.timeout).await?;
        Ok(self.pick(0))
    }

    pub(crate) fn endpoint_count(&self) -> usize {
        self.channels.len()
    }

    pub(crate) fn timeout(&self) -> Duration {
        self.config.timeout
    }

    /// Adds keyspace, session and login token to a request.
    pub(crate) fn add_headers(&self, headers: &mut MetadataMap) {
        if let Some(keyspace) = &self.keyspace {
            headers.insert(KEYSPACE_HEADER, keyspace.clone());
        }
        if let Some(session) = &*locked(&self.session) {
            headers.insert(SESSION_HEADER, session.clone());
        }
        if let Some(token) = &*locked(&self.token) {
            headers.insert(TOKEN_HEADER, token.clone());
        }
    }

    fn remember_session(&self, headers: &MetadataMap) {
        if let Some(session) = headers.get(SESSION_HEADER) {
            *locked(&self.session) = Some(session.clone());
        }
    }

    /// A token for the user, if there is one.
    pub(crate) async fn login_token(&self) -> Result<Option<String>, Error> {
        self.log_in_if_needed(Instant::now() + self.config.timeout).await?;
        Ok(locked(&self.token).as_ref().and_then(|token| token.to_str().ok()).map(str::to_owned))
    }

    async fn log_in_if_needed(&self, deadline: Instant) -> Result<(), Error> {
        if self.config.user.is_some() && locked(&self.token).is_none() {
            self.log_in(deadline).await?;
        }
        Ok(())
    }

    async fn log_in(&self, deadline: Instant) -> Result<(), Error> {
        let Some(user) = &self.config.user else { return Ok(()) };
        self.forget_token();
        let send = |channel: Channel, headers: Request<()>| -> Sending<'_> {
            let name = user.name.clone();
            let password = user.password.clone();
            let request = headers.map(|()| pb::AuthenticateRequest { name, password });
            Box::pin(async {
                let response =
                    pb::auth_client::AuthClient::new(channel).authenticate(request).await?;
                let token = header("token", Some(&response.get_ref().token));
                *locked(&self.token) =
                    token.map_err(|_| Status::data_loss("the token is no text"))?;
                Ok(response.into_parts().0)
            })
        };
        match self.attempts(Rpc::LOGIN, deadline, None, &send).await {
            // So clients can have their passwords before access control is enabled.
            Err(Error::Refused { source, .. }) if Reason::AuthNotEnabled.explains(&source) => {
                Ok(())
            }
            done => done,
        }
    }

    pub(crate) fn forget_token(&self) {
        *locked(&self.token) = None;
    }

    /// Whether the client should log in again.
    pub(crate) fn token_was_rejected(&self, status: &Status) -> bool {
        let is_stale = matches!(
            Reason::of(status),
            Some(Reason::UserNameEmpty | Reason::InvalidToken | Reason::AuthRevisionOld)
        );
        self.config.user.is_some() && (status.code() == Code::Unauthenticated || is_stale)
    }
}

/// Whether another endpoint may succeed.
fn is_transient(status: &Status) -> bool {
    use std::error::Error as _;
    matches!(status.code(), Code::Unavailable | Code::DeadlineExceeded) || status.source().is_some()
}

fn header(name: &'static str, text: Option<&str>) -> Result<Option<MetadataValue<Ascii>>, Error> {
    text.map(|text| text.parse().map_err(|_| Error::BadHeader { name })).transpose()
}

pub(crate) fn locked<T>(mutex: &Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().expect("no code panics while it holds this lock")
}

#[cfg(test)]
mod tests;
