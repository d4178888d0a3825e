//! Authentication and protocol version: `AUTH`, `HELLO`, `KEYSPACE`, `RESET`.

use super::{Connection, buffer_limits, limits};
use crate::accounts::{ConnectionLimit, Owner};
use crate::commands::server::COMPATIBILITY_VERSION;
use crate::commands::{client, is, syntax_error};
use crate::store::{AuthFailure, Session, Store};
use bytes::Bytes;
use quorate_resp::{Protocol, Reply, parse_integer};
use quorate_types::RequestFailure;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};

/// The user if `AUTH` has only a password.
const DEFAULT_USER: Bytes = Bytes::from_static(b"default");
/// How long a login may wait if its client has closed its side. Tools such as `nc` do that, and
/// still read the replies.
const HALF_CLOSED_TIMEOUT: Duration = Duration::from_secs(2);

impl<S: Store, T: AsyncRead + AsyncWrite + Unpin + Send> Connection<S, T> {
    pub(super) async fn auth(&mut self, arguments: &[Bytes]) -> Reply {
        let (user, password) = match arguments {
            [_, password] => (&DEFAULT_USER, password),
            [_, user, password] => (user, password),
            _ => return syntax_error(),
        };
        match self.authenticate(user, password).await {
            Err(AuthFailure::NotRequired) if arguments.len() == 2 => Reply::error(
                "ERR AUTH <password> called without any password configured for the default user. \
                 Are you sure your configuration is correct?",
            ),
            outcome => match self.identified(user, &outcome) {
                Ok(()) => Reply::OK,
                Err(refusal) => refusal,
            },
        }
    }

    /// Checks a password. A check that has to wait ends when the client disconnects, so that
    /// abandoned guesses do not delay the logins behind them.
    async fn authenticate(&mut self, user: &Bytes, password: &Bytes) -> Result<(), AuthFailure> {
        let abandoned = async {
            tokio::time::sleep(HALF_CLOSED_TIMEOUT).await;
            self.wire.ended().await;
        };
        tokio::select! {
            biased;
            outcome = self.session.authenticate(user, password) => outcome,
            () = abandoned => {
                self.state.is_closing = true;
                Err(AuthFailure::CommandFailure(RequestFailure::Overloaded.into()))
            }
        }
    }

    /// Handles the result of an authentication. While access control is disabled, anybody can be
    /// the default user.
    fn identified(&mut self, user: &Bytes, outcome: &Result<(), AuthFailure>) -> Result<(), Reply> {
        match outcome {
            Ok(()) => {}
            Err(AuthFailure::NotRequired) if *user == DEFAULT_USER => {}
            Err(AuthFailure::Wrong | AuthFailure::NotRequired) => {
                return Err(Reply::error(
                    "WRONGPASS invalid username-password pair or user is disabled.",
                ));
            }
            Err(AuthFailure::NotEnabled) => {
                return Err(Reply::error(
                    "WRONGPASS access control is disabled, so no user can log in: run `quorate user enable`",
                ));
            }
            Err(AuthFailure::CommandFailure(failure)) => return Err(failure.reply()),
        }
        self.begin_session().map_or(Ok(()), |limit| {
            Err(Reply::error(format!("ERR max number of clients reached: {limit}")))
        })
    }

    /// Returns the limit that closes the connection, if its user has too many.
    pub(super) fn begin_session(&mut self) -> Option<ConnectionLimit> {
        self.wire.input.set_limits(limits(&self.state, &self.session));
        self.wire.buffer_limits = buffer_limits(&self.session);
        self.note_user();
        let owner = if self.store.needs_login() {
            self.session.user().map_or(Owner::Anonymous, Owner::User)
        } else {
            Owner::Anybody
        };
        let clients_max = self.state.port.changeable.clients_max.load(Ordering::Relaxed);
        let refusal = self.state.connected().holder.assign(owner, clients_max).err();
        if refusal.is_some() {
            self.state.is_closing = true;
            self.session.on_too_many_connections();
        }
        // The next commands are measured for this user, from the next poll on.
        self.busy_time = super::TURN;
        // They were checked for the previous user.
        self.subscriptions.iter_mut().for_each(|subscriptions| subscriptions.rules = u64::MAX);
        self.follow_homes();
        refusal
    }

    /// Uses the keyspace of the session, if that has changed.
    fn follow_homes(&mut self) {
        let homes = self.session.homes();
        if self.state.connected().seen().homes != homes {
            self.store = self.store.within(&homes);
            self.state.connected().seen().homes = homes;
            // Some clients select a database before they log in.
            let is_first = self.state.database == self.state.first_database;
            self.state.first_database = self.session.first_database();
            self.state.select(if is_first {
                self.state.first_database
            } else {
                self.state.database
            });
        }
    }

    /// `KEYSPACE name`.
    pub(super) async fn enter(&mut self, name: &Bytes) -> Reply {
        if self.transaction.is_some() || self.subscriptions.is_some() {
            return Reply::error(
                "ERR KEYSPACE is not allowed in a transaction, or with subscriptions or tracking",
            );
        }
        if let Err(failure) = self.session.enter(&String::from_utf8_lossy(name)).await {
            return failure.reply();
        }
        self.follow_homes();
        self.state.select(self.state.first_database);
        Reply::OK
    }

    fn note_user(&self) {
        let mut seen = self.state.connected().seen();
        seen.user = self.session.user().unwrap_or_default().to_owned();
        seen.login = self.session.login();
        seen.is_tenant = self.session.is_tenant();
    }

    pub(super) async fn hello(&mut self, arguments: &[Bytes]) -> Reply {
        let protocol = match arguments.get(1).map(|text| parse_integer(text)) {
            None => self.state.protocol,
            Some(None) => {
                return Reply::error("ERR Protocol version is not an integer or out of range");
            }
            Some(Some(2)) => Protocol::Resp2,
            Some(Some(3)) => Protocol::Resp3,
            Some(Some(_)) => return Reply::error("NOPROTO unsupported protocol version"),
        };

        let mut rest = arguments.get(2..).unwrap_or_default();
        let mut login = None;
        let mut name = None;
        while let Some(option) = rest.first() {
            rest = match rest {
                [_, user, password, rest @ ..] if is(option, "AUTH") => {
                    login = Some((user, password));
                    rest
                }
                [_, given, rest @ ..] if is(option, "SETNAME") => {
                    name = Some(given);
                    rest
                }
                _ => {
                    let text = [&b"ERR Syntax error in HELLO option '"[..], option, b"'"].concat();
                    return Reply::error(text);
                }
            };
        }

        if let Some((user, password)) = login {
            let outcome = self.authenticate(user, password).await;
            if let Err(refusal) = self.identified(user, &outcome) {
                return refusal;
            }
        }
        if self.session.user().is_none() {
            return Reply::error(
                "NOAUTH HELLO must be called with the client already authenticated, otherwise the HELLO <proto> AUTH <user> <pass> \
                 option can be used to authenticate the client and select the RESP protocol version at the same time",
            );
        }

        if let Some(Err(refusal)) = name.map(|name| client::name(&self.state, name)) {
            return refusal;
        }
        self.state.speak(protocol);
        if let Some(subscriptions) = &self.subscriptions {
            subscriptions.mailbox.speak(protocol);
        }
        self.introduction().await
    }

    async fn introduction(&mut self) -> Reply {
        let info = self.store.info(self.state.database).await;
        let role = if info.is_leader { "master" } else { "replica" };
        let protocol = if self.state.protocol == Protocol::Resp3 { 3 } else { 2 };
        let id = i64::try_from(self.client.id).unwrap_or(i64::MAX);
        let fields = [
            ("server", Reply::text("redis")),
            ("version", Reply::text(COMPATIBILITY_VERSION)),
            ("proto", Reply::Integer(protocol)),
            ("id", Reply::Integer(id)),
            ("mode", Reply::text(self.state.port.config.mode())),
            ("role", Reply::text(role)),
            ("modules", Reply::Array(Vec::new())),
        ];
        Reply::Map(fields.into_iter().map(|(name, value)| (Reply::text(name), value)).collect())
    }

    pub(super) fn reset(&mut self) -> Reply {
        self.transaction = None;
        self.take_watched();
        self.subscriptions = None;
        self.wire.topics_len_bytes = 0;
        self.state.reset();
        self.session = self.store.session(&self.client);
        self.begin_session();
        self.state.select(self.state.first_database);
        Reply::Status(Bytes::from_static(b"RESET"))
    }
}
