//! Turns on access control when a node starts, before it serves a client.
//!
//! **Problem.** With etcd's commands, a client turns on access control, so a new cluster is open
//! until then. **Idea.** The node itself creates the user `root` and enables access control. Each
//! step has no effect if it was done before. So all members can do this at the same time, and after
//! a crash.
//! **Invariant.** An existing `root` keeps its password.
//!
//! Until then, requests wait at the [`StartBarrier`]. Only the initial password shows what the node
//! is waiting for.

use crate::etcd::auth::draw_secret;
use crate::password_hash::PASSWORD_LEN_MAX_BYTES;
use crate::passwords::PASSWORD_TIMEOUT;
use crate::requests::credentials::{LOGIN_REQUIRED, name_and_password};
use crate::server::Server;
use http::HeaderMap;
use quorate_driver::{Freshness, Keyspace, RequestOptions, without_client};
use quorate_http::ErrorCode;
use quorate_kv::{AuthCommand, Command, Envelope, ROOT};
use quorate_types::Bytes;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Semaphore, watch};

/// The pause after an attempt that has failed, usually because there is no leader.
const PAUSE: Duration = Duration::from_millis(100);
/// The pages that the initial password shows before access control is on.
const STATUS_PAGES: [&str; 3] = ["/v1/status", "/v1/statuses", "/v1/health"];
/// Further requests are refused, instead of waiting at the barrier.
const WAITING_MAX: usize = 1024;

/// Why a password cannot be the initial one.
#[derive(Debug, thiserror::Error)]
pub enum InitialRootError {
    #[error("the password must be one line with 1 to {PASSWORD_LEN_MAX_BYTES} bytes")]
    Invalid,
    #[error("the operating system provides no random numbers")]
    NoRandomNumbers,
}

/// The user `root` of a cluster that has none yet.
pub struct InitialRoot {
    barrier: Arc<StartBarrier>,
    secret: Bytes,
}

/// Holds back the requests of clients until access control is on. It never closes again.
pub struct StartBarrier {
    password_hash: Bytes,
    is_open: watch::Sender<bool>,
    waiting: Semaphore,
}

impl fmt::Debug for StartBarrier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StartBarrier").finish_non_exhaustive()
    }
}

impl StartBarrier {
    pub fn is_closed(&self) -> bool {
        !*self.is_open.borrow()
    }

    /// Returns when a request may be handled.
    ///
    /// # Errors
    /// The code and the text for the client.
    pub async fn pass(
        &self,
        server: &Server,
        path: &str,
        headers: &HeaderMap,
    ) -> Result<(), (ErrorCode, &'static str)> {
        let closed =
            (ErrorCode::Unavailable, "this node serves no client until access control is on");
        let _permit = self.waiting.try_acquire().map_err(|_| closed)?;
        if STATUS_PAGES.contains(&path) {
            if self.is_root(server, headers).await {
                return Ok(());
            }
            // A cluster that has started can have other users.
            if !server.handle.awaited_members().is_empty() {
                return Err((ErrorCode::Unauthenticated, LOGIN_REQUIRED));
            }
        }
        let mut is_open = self.is_open.subscribe();
        let mut stopping = server.stopping();
        tokio::select! {
            _ = is_open.wait_for(|is_open| *is_open) => Ok(()),
            () = stopping.raised() => Err(closed),
        }
    }

    async fn is_root(&self, server: &Server, headers: &HeaderMap) -> bool {
        let Some((name, password)) = name_and_password(headers) else { return false };
        let hash = (name == ROOT).then(|| self.password_hash.clone());
        server
            .passwords
            .find(server.claim(&name), password, hash.as_slice(), PASSWORD_TIMEOUT)
            .await
            .is_ok_and(|found| found.is_some())
    }
}

impl InitialRoot {
    /// Hashes the password with a valid cost.
    ///
    /// # Errors
    /// [`InitialRootError`]
    pub fn new(password: &str, bcrypt_cost: u32) -> Result<Self, InitialRootError> {
        if !(1..=PASSWORD_LEN_MAX_BYTES).contains(&password.len()) || password.contains('\n') {
            return Err(InitialRootError::Invalid);
        }
        let hash =
            bcrypt::hash(password, bcrypt_cost).map_err(|_| InitialRootError::NoRandomNumbers)?;
        let secret = draw_secret().map_err(|_| InitialRootError::NoRandomNumbers)?;
        let is_open = watch::Sender::new(false);
        let waiting = Semaphore::new(WAITING_MAX);
        Ok(InitialRoot {
            barrier: Arc::new(StartBarrier { password_hash: hash.into(), is_open, waiting }),
            secret,
        })
    }

    /// The barrier for [`ServerOptions`](crate::ServerOptions).
    /// [`InitialRoot::enable_access_control`] opens it.
    #[must_use]
    pub fn barrier(&self) -> Arc<StartBarrier> {
        self.barrier.clone()
    }

    /// Returns when access control is on in this node's copy of `users`, the default keyspace.
    /// Requests are checked against that copy.
    pub async fn enable_access_control(self, users: Keyspace) {
        without_client(self.enable(&users)).await;
        self.barrier.is_open.send_replace(true);
    }

    async fn enable(&self, users: &Keyspace) {
        let is_on = || users.local_view().auth().is_enabled();
        if is_on() {
            return;
        }
        tracing::info!("clients have to wait until access control is on; this needs a leader");
        while !is_on() {
            if self.attempt(users).await.is_none() {
                tokio::time::sleep(PAUSE).await;
            }
        }
        tracing::info!("access control is on");
    }

    /// `None` if a step has failed, or if its outcome is unknown.
    async fn attempt(&self, users: &Keyspace) -> Option<()> {
        let options = RequestOptions { require_leader: true, ..RequestOptions::default() };
        // A node that joins or restarts may only be behind.
        if users.view(Freshness::Linearizable, options).await.ok()?.auth().is_enabled() {
            return Some(());
        }
        for step in [
            AuthCommand::UserAdd {
                name: ROOT.to_owned(),
                password_hash: Some(self.barrier.password_hash.clone()),
            },
            AuthCommand::UserGrantRole { user: ROOT.to_owned(), role: ROOT.to_owned() },
            AuthCommand::Enable { secret: self.secret.clone() },
        ] {
            // The first step is refused if the user exists.
            users.execute(Envelope::by_node(Command::Auth(step)), options).await.ok()?;
        }
        users.local_view().auth().is_enabled().then_some(())
    }
}
