//! Applies batches of changes to a cluster, each exactly once.
//!
//! Each transaction also stores the offset behind it, and takes effect only if the stored offset has not changed since
//! it began. So a request whose response was lost can be repeated, even if the first one is still on its way.

use super::changes::Batch;
use super::deadlines;
use bytes::Bytes;
use quorate_client::User;
use quorate_command::failure::Failure;
use quorate_command::output::text;
use quorate_redis_client::RedisLink;
use quorate_resp::Reply;
use quorate_tls::TlsOptions;
use std::collections::BTreeSet;
use std::io;
use std::time::{Duration, Instant};

/// Each database has this key while changes are applied. It contains the source's history and the offset behind the
/// last batch.
const OFFSET_KEY: &[u8] = b"quorate:import";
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
    /// The history that offsets belong to.
    history: String,
    /// The position of the current address.
    current: usize,
    link: Option<RedisLink>,
    database: Option<u64>,
    used: BTreeSet<u64>,
}

impl Destination {
    pub(super) fn new(
        addresses: Vec<String>,
        tls: Option<TlsOptions>,
        user: Option<User>,
        history: String,
    ) -> Destination {
        let (link, database, used) = (None, None, BTreeSet::new());
        Destination { addresses, tls, user, history, current: 0, link, database, used }
    }

    /// Records which databases already have data of the source.
    pub(super) fn use_databases(&mut self, databases: BTreeSet<u64>) {
        self.used.extend(databases);
    }

    /// Applies a batch. Repeats it while nodes fail.
    ///
    /// # Errors
    /// If a command is rejected, or no node has responded for a minute.
    pub(super) async fn apply(&mut self, batch: &Batch) -> Result<(), Failure> {
        self.used.insert(batch.database);
        let started_at = Instant::now();
        loop {
            let why = match self.try_apply(batch).await {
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
        (self.link, self.database) = (None, None);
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
            self.link = Some(link);
        }
        let link = self.link.as_mut().expect("it was just opened");
        if self.database != Some(database) {
            expect_success(&link.send_request(&[b"SELECT", database.to_string().as_bytes()]).await?)?;
            self.database = Some(database);
        }
        Ok(link)
    }

    async fn try_apply(&mut self, batch: &Batch) -> io::Result<Result<Attempt, Failure>> {
        let offset = format!("{} {}", self.history, batch.end);
        let link = self.connected(batch.database).await?;
        // The responses must be here before the transaction is sent. If it is executed late, after a repetition, the
        // offset has then changed since WATCH.
        link.put(&[b"WATCH", OFFSET_KEY]);
        link.put(&[b"GET", OFFSET_KEY]);
        let replies = link.exchange().await?;
        if matches!(&replies[..], [_, Reply::Bulk(found)] if *found == offset) {
            return Ok(Ok(Attempt::Done));
        }
        if replies.iter().any(Reply::is_error) {
            return Ok(self.refused(&[], &replies));
        }
        link.put(&[b"MULTI"]);
        for command in &batch.commands {
            link.put(&command.iter().map(|arg| &arg[..]).collect::<Vec<_>>());
        }
        link.put(&[b"SET", OFFSET_KEY, offset.as_bytes()]);
        link.put(&[b"EXEC"]);
        let replies = link.exchange().await?;
        Ok(match replies.last() {
            Some(Reply::Array(results)) => match results.iter().position(Reply::is_error) {
                None => Ok(Attempt::Done),
                Some(at) => Err(self.rejected(batch.commands.get(at), &results[at])),
            },
            Some(Reply::Null | Reply::NullArray) => {
                Ok(Attempt::Again("the stored offset has changed".to_owned()))
            }
            // The first response is that of MULTI.
            _ => self.refused(&batch.commands, &replies[1..]),
        })
    }

    /// The outcome if these commands were not executed, or perhaps not.
    fn refused(&self, commands: &[Vec<Bytes>], replies: &[Reply]) -> Result<Attempt, Failure> {
        let is_temporary = |reply: &&Reply| {
            error_of(reply).is_some_and(|text| TEMPORARY.iter().any(|start| text.starts_with(start)))
        };
        if let Some(reply) = replies.iter().find(is_temporary) {
            return Ok(Attempt::Again(shown(reply)));
        }
        let at = replies.iter().position(Reply::is_error).unwrap_or(0);
        Err(self.rejected(commands.get(at), &replies[at]))
    }

    fn rejected(&self, command: Option<&Vec<Bytes>>, reply: &Reply) -> Failure {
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

    /// Gives all keys their own deadlines, and deletes the stored offsets.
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
        let link = self.connected(database).await?;
        deadlines::restore(link).await?;
        expect_success(&link.send_request(&[b"DEL", OFFSET_KEY]).await?)
    }
}

fn error_of(reply: &Reply) -> Option<&[u8]> {
    if let Reply::Error(text) = reply { Some(text) } else { None }
}

fn shown(reply: &Reply) -> String {
    error_of(reply).map_or_else(|| format!("{reply:?}"), |text| String::from_utf8_lossy(text).into_owned())
}

fn expect_success(reply: &Reply) -> io::Result<()> {
    if reply.is_error() { Err(io::Error::other(shown(reply))) } else { Ok(()) }
}
