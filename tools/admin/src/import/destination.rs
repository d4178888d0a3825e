//! Applies batches of changes to a cluster, each exactly once.
//!
//! Each transaction also stores its own number, and takes effect only if the stored number has not changed since
//! it began. So a request whose response was lost can be repeated, even if the first one is still on its way.

use super::changes::Batch;
use super::shards::{self, ListMove};
use super::translate::Args;
use crate::snapshot::deadlines;
use crate::snapshot::load::Survey;
use quorate_client::User;
use quorate_command::failure::Failure;
use quorate_command::output::text;
use quorate_redis_client::RedisLink;
use quorate_redis_data::Command;
use quorate_resp::Reply;
use quorate_tls::TlsOptions;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::time::{Duration, Instant};

/// Each database has this key while changes are applied. It identifies the last transaction.
const PROGRESS_KEY: &[u8] = b"quorate:import";
/// How long a cluster can be without a leader.
const TIMEOUT: Duration = Duration::from_secs(60);
const PAUSE: Duration = Duration::from_millis(200);
/// Errors after which the same request can succeed later. After `UNKNOWN`, it may have been executed.
const TEMPORARY: [&[u8]; 5] = [b"CLUSTERDOWN", b"TRYAGAIN", b"LOADING", b"MISCONF", b"UNKNOWN"];

/// The result of an attempt to apply a batch.
enum Attempt {
    Done,
    /// It was not executed, or perhaps not.
    Again(String),
}

/// The nodes that get the changes.
pub(super) struct Destination {
    addresses: Vec<String>,
    tls: Option<TlsOptions>,
    user: Option<User>,
    keyspace: Option<String>,
    /// Distinguishes this import from others.
    id: u64,
    /// The number of the current transaction.
    number: u64,
    /// The position of the current address.
    current: usize,
    link: Option<RedisLink>,
    database: Option<u64>,
    /// The databases that have data of the source.
    used: BTreeSet<u64>,
    /// Whether the keyspace of a database is sharded, as far as known.
    is_sharded: BTreeMap<u64, bool>,
    has_expiring_fields: bool,
}

impl Destination {
    pub(super) fn new(
        addresses: Vec<String>,
        tls: Option<TlsOptions>,
        user: Option<User>,
        keyspace: Option<String>,
    ) -> Result<Destination, Failure> {
        Ok(Destination {
            addresses,
            tls,
            user,
            keyspace,
            id: getrandom::u64().map_err(|error| Failure::new(error.to_string()))?,
            number: 0,
            current: 0,
            link: None,
            database: None,
            used: BTreeSet::new(),
            is_sharded: BTreeMap::new(),
            has_expiring_fields: false,
        })
    }

    /// Checks that the keyspace can take changes, before anything is written.
    pub(super) async fn check(&mut self) -> Result<(), Failure> {
        let watched = async { self.connected(0).await?.send_request(&[b"WATCH", PROGRESS_KEY]).await };
        let why = match watched.await {
            Ok(reply) if !reply.is_error() || is_temporary(&reply) => {
                // The connection could time out while the files are loaded.
                self.link = None;
                self.database = None;
                return Ok(());
            }
            Ok(reply) => format!(
                "{}. --follow needs a keyspace with a leader, and access to the key quorate:import",
                shown(&reply)
            ),
            Err(error) => error.to_string(),
        };
        Err(Failure::new(format!("nothing was imported: {}: {why}", self.addresses[self.current])))
    }

    /// Records what the destination already has from the source.
    pub(super) fn continue_after(&mut self, loaded: Survey) {
        self.used = loaded.databases;
        self.has_expiring_fields = loaded.has_expiring_fields;
    }

    /// Applies a batch. Repeats requests while nodes fail.
    ///
    /// # Errors
    /// If a command is rejected, or no node has responded for a minute.
    pub(super) async fn apply(&mut self, Batch { database, transactions }: Batch) -> Result<(), Failure> {
        for args in transactions.iter().flatten() {
            // Databases can be in different keyspaces, and those that the source does not use must stay.
            if args[0].eq_ignore_ascii_case(b"flushall") {
                for database in self.used.clone() {
                    self.execute(database, &[vec!["FLUSHDB".into()]]).await?;
                }
                return Ok(());
            }
            self.has_expiring_fields |= deadlines::is_for_fields(&args[0]);
            let other = Command::parse(args.clone(), 0).ok().and_then(|command| command.other_database());
            self.used.extend(other.and_then(|number| u64::try_from(number).ok()));
        }
        self.used.insert(database);
        if !self.is_sharded.contains_key(&database) {
            self.repeat(async |destination| destination.count_shards(database).await).await?;
        }
        let joined =
            if self.is_sharded[&database] { shards::join(transactions) } else { vec![transactions.concat()] };
        for commands in joined.iter().filter(|commands| !commands.is_empty()) {
            self.execute(database, commands).await?;
        }
        Ok(())
    }

    async fn count_shards(&mut self, database: u64) -> io::Result<Result<Attempt, Failure>> {
        let reply = self.connected(database).await?.send_request(&[b"INFO", b"replication"]).await?;
        let Reply::Bulk(info) = &reply else { return Ok(self.refused(&[], &[reply])) };
        let number = |name| super::info_number(info, name);
        self.is_sharded
            .insert(database, number("quorate_shards") > Some(1) || number("quorate_may_split") == Some(1));
        Ok(Ok(Attempt::Done))
    }

    /// Executes the commands as one transaction.
    async fn execute(&mut self, database: u64, commands: &[Args]) -> Result<(), Failure> {
        self.number += 1;
        self.repeat(async |destination| destination.try_execute(database, commands).await).await
    }

    async fn repeat(
        &mut self,
        attempt: impl AsyncFn(&mut Destination) -> io::Result<Result<Attempt, Failure>>,
    ) -> Result<(), Failure> {
        let started_at = Instant::now();
        loop {
            let why = match attempt(self).await {
                Ok(attempt) => match attempt? {
                    Attempt::Done => return Ok(()),
                    Attempt::Again(why) => why,
                },
                Err(error) => {
                    self.disconnect();
                    error.to_string()
                }
            };
            if started_at.elapsed() > TIMEOUT {
                let addresses = self.addresses.join(", ");
                return Err(Failure::new(format!("{addresses}: {why}; the last changes are missing there")));
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    fn disconnect(&mut self) {
        self.link = None;
        self.database = None;
        self.current = (self.current + 1) % self.addresses.len();
    }

    /// The connection, with this database selected.
    async fn connected(&mut self, database: u64) -> io::Result<&mut RedisLink> {
        if self.link.is_none() {
            let mut link = RedisLink::open(&self.addresses[self.current], self.tls.as_ref()).await?;
            if let Some(User { name, password }) = &self.user {
                let reply = link.send_request(&[b"AUTH", name.as_bytes(), password.as_bytes()]).await?;
                expect_success(&reply)?;
            }
            if let Some(keyspace) = &self.keyspace {
                expect_success(&link.send_request(&[b"KEYSPACE", keyspace.as_bytes()]).await?)?;
            }
            // A node that redirects clients forwards the commands of this one. Another node refuses this.
            link.send_request(&[b"ASKING"]).await?;
            self.link = Some(link);
        }
        let link = self.link.as_mut().expect("it was just opened");
        if self.database != Some(database) {
            expect_success(&link.send_request(&[b"SELECT", database.to_string().as_bytes()]).await?)?;
            self.database = Some(database);
        }
        Ok(link)
    }

    async fn try_execute(
        &mut self,
        database: u64,
        commands: &[Args],
    ) -> io::Result<Result<Attempt, Failure>> {
        let progress = format!("{:016x} {}", self.id, self.number);
        let list_move = ListMove::of(commands).filter(|_| self.is_sharded.get(&database) == Some(&true));
        let link = self.connected(database).await?;
        // The responses must be here before the transaction is sent. If it is executed late, after a repetition, the
        // key has then changed since WATCH.
        link.put(&[b"WATCH", PROGRESS_KEY]);
        link.put(&[b"GET", PROGRESS_KEY]);
        list_move.iter().for_each(|list_move| link.put(&list_move.read()));
        let replies = link.exchange().await?;
        if matches!(&replies[..], [_, Reply::Bulk(found), ..] if *found == progress) {
            return Ok(Ok(Attempt::Done));
        }
        if replies.iter().any(Reply::is_error) {
            return Ok(self.refused(&[], &replies));
        }
        let commands = match (list_move, replies.get(2)) {
            (Some(list_move), Some(Reply::Bulk(element))) => &list_move.write(element),
            _ => commands,
        };
        link.put(&[b"MULTI"]);
        for command in commands {
            link.put(&command.iter().map(|arg| &arg[..]).collect::<Vec<_>>());
        }
        link.put(&[b"SET", PROGRESS_KEY, progress.as_bytes()]);
        link.put(&[b"EXEC"]);
        let replies = link.exchange().await?;
        Ok(match replies.last() {
            Some(Reply::Array(results)) => match results.iter().position(Reply::is_error) {
                None => Ok(Attempt::Done),
                Some(at) => Err(self.rejected(commands.get(at), &results[at])),
            },
            Some(Reply::Null | Reply::NullArray) => {
                Ok(Attempt::Again("the key quorate:import has changed".to_owned()))
            }
            // The first response is that of MULTI.
            _ => self.refused(commands, &replies[1..]),
        })
    }

    /// The outcome if these commands were not executed, or perhaps not.
    fn refused(&self, commands: &[Args], replies: &[Reply]) -> Result<Attempt, Failure> {
        if let Some(reply) = replies.iter().find(|reply| is_temporary(reply)) {
            return Ok(Attempt::Again(shown(reply)));
        }
        let at = replies.iter().position(Reply::is_error).unwrap_or(0);
        Err(self.rejected(commands.get(at), &replies[at]))
    }

    fn rejected(&self, command: Option<&Args>, reply: &Reply) -> Failure {
        let args = command.map_or(&[][..], |args| &args[..args.len().min(2)]);
        let args: Vec<String> =
            args.iter().map(|arg| text(&arg[..arg.len().min(100)]).into_owned()).collect();
        Failure::new(format!(
            "{} rejected a change of the source ({}): {}. Later changes are missing there. Fix the cause, delete its data, and run this command again",
            self.addresses[self.current],
            args.join(" "),
            shown(reply)
        ))
    }

    /// Gives all keys and fields their own deadlines, and deletes the keys that record the progress.
    ///
    /// # Errors
    /// If no node has accepted this for a minute.
    pub(super) async fn finish(&mut self) -> Result<(), Failure> {
        let mut started_at = Instant::now();
        while let Some(database) = self.used.first().copied() {
            match self.finish_database(database).await {
                Ok(()) => {
                    self.used.remove(&database);
                    started_at = Instant::now();
                }
                Err(error) if started_at.elapsed() > TIMEOUT => {
                    let address = &self.addresses[self.current];
                    return Err(Failure::new(format!(
                        "{address}: {error}; everything is there, but keys with a time to live do not expire"
                    )));
                }
                Err(_) => {
                    self.disconnect();
                    tokio::time::sleep(PAUSE).await;
                }
            }
        }
        Ok(())
    }

    async fn finish_database(&mut self, database: u64) -> io::Result<()> {
        let has_fields = self.has_expiring_fields;
        let link = self.connected(database).await?;
        deadlines::restore(link, has_fields).await?;
        expect_success(&link.send_request(&[b"DEL", PROGRESS_KEY]).await?)
    }
}

fn error_of(reply: &Reply) -> Option<&[u8]> {
    if let Reply::Error(text) = reply { Some(text) } else { None }
}

fn is_temporary(reply: &Reply) -> bool {
    error_of(reply).is_some_and(|text| TEMPORARY.iter().any(|start| text.starts_with(start)))
}

fn shown(reply: &Reply) -> String {
    error_of(reply).map_or_else(|| format!("{reply:?}"), |text| String::from_utf8_lossy(text).into_owned())
}

fn expect_success(reply: &Reply) -> io::Result<()> {
    if reply.is_error() { Err(io::Error::other(shown(reply))) } else { Ok(()) }
}
