//! `quorate snapshot load`: loads a Redis dump file into a running cluster.

use super::redis_file::{self, KeyCounts, is_taken, unreadable};
use bytes::Bytes;
use quorate_command::args::tcp_address;
use quorate_command::client_tls::ClientTlsArgs;
use quorate_command::connection::{ConnectionArgs, block_on, login};
use quorate_command::failure::Failure;
use quorate_command::output::{progress_line, text};
use quorate_redis_client::RedisLink;
use quorate_redis_data::rdb::{Commands, Item, Key, Part};
use quorate_redis_server::VALUE_LEN_MAX_BYTES;
use quorate_resp::Reply;
use std::collections::BTreeSet;
use std::io;
use std::path::PathBuf;

/// Send the requests when they reach this size.
const TOGETHER_LEN_BYTES: usize = 256 << 10;

/// Load a Redis dump file (RDB) into a running cluster
#[derive(clap::Args, Debug)]
#[command(after_help = "Examples:
  redis-cli --rdb dump.rdb && quorate snapshot load dump.rdb --to 127.0.0.1:6380
  quorate snapshot save redis.rdb --keyspace redis
  quorate snapshot load redis.rdb --to 10.0.0.1:6379

FILE is a Redis dump file (dump.rdb), or a backup of a keyspace with Redis data. The keys are written with normal commands, so clients see them appear one after the other. If the command fails halfway, run it again with --replace. Module data is skipped.")]
pub(crate) struct Args {
    /// The dump file
    file: PathBuf,
    /// A node's address for Redis clients
    #[arg(long, value_name = "HOST:PORT", default_value = "127.0.0.1:6379", value_parser = tcp_address)]
    to: String,
    /// Write into databases that already contain keys, and overwrite keys that are also in the file
    #[arg(long)]
    replace: bool,
    /// The keyspace that gets the keys [default: the home of the user, or those with the database numbers]
    #[arg(long, value_name = "NAME")]
    keyspace: Option<String>,
    /// User name, optionally with the password
    #[arg(long, env = "QUORATE_USER", value_name = "NAME[:PASSWORD]", hide_env_values = true)]
    user: Option<String>,
    /// Password of the user
    #[arg(long, env = "QUORATE_PASSWORD", value_name = "PASSWORD", hide_env_values = true)]
    password: Option<String>,
    #[command(flatten)]
    tls: ClientTlsArgs,
    /// Added to all deadlines.
    #[arg(skip)]
    postponed_ms: i64,
}

impl Args {
    /// Loads this file into the node at `to`. All keys expire `postponed_ms` later than the file says.
    pub(crate) fn of(
        file: PathBuf,
        to: String,
        replace: bool,
        postponed_ms: i64,
        connection: &ConnectionArgs,
    ) -> Args {
        let ConnectionArgs { user, password, tls, .. } = connection;
        let (user, password, tls) = (user.clone(), password.clone(), tls.clone());
        Args { file, to, replace, keyspace: None, user, password, tls, postponed_ms }
    }

    /// Returns the databases that have keys.
    pub(crate) fn run(&self) -> Result<BTreeSet<u64>, Failure> {
        // First read the whole file: nothing is written from a damaged file, or from one with unsupported data.
        let (keys, databases) = self.scan_file()?;
        block_on(self.load(keys, &databases))?;
        Ok(databases)
    }

    /// Reads the whole file. Returns the number of keys, and the databases that have keys.
    fn scan_file(&self) -> Result<(u64, BTreeSet<u64>), Failure> {
        let (mut keys, mut databases, mut name) = (0, BTreeSet::new(), Bytes::new());
        let mut reader = redis_file::open(&self.file)?;
        while let Some(item) = reader.next().map_err(|error| unreadable(&self.file, &error))? {
            let longest = match item {
                Item::Key(key) if !is_taken(key.kind) => 0,
                Item::Key(key) => {
                    keys += 1;
                    databases.insert(key.database);
                    name = key.name;
                    name.len()
                }
                Item::Part(Part::String(part) | Part::Element(part) | Part::Scored(part, _)) => part.len(),
                Item::Part(Part::Field(field, value)) => field.len().max(value.len()),
                Item::Command(args) => args.iter().map(Bytes::len).max().unwrap_or(0),
            };
            if longest > VALUE_LEN_MAX_BYTES {
                let key = text(&name[..name.len().min(100)]).into_owned();
                return Err(Failure::new(format!(
                    "key {key} contains a string of {longest} bytes, and the maximum is {VALUE_LEN_MAX_BYTES}: delete it in Redis, and save the file again"
                )));
            }
        }
        Ok((keys, databases))
    }

    async fn load(&self, keys: u64, databases: &BTreeSet<u64>) -> Result<(), Failure> {
        let link = RedisLink::open(&self.to, self.tls.options().as_ref()).await;
        let link = link.map_err(|error| self.unreachable(&error))?;
        let mut loading = Loading {
            args: self,
            link,
            database: None,
            entered: BTreeSet::new(),
            commands: Commands::default(),
        };
        if let Some(user) = &self.user {
            let user = login(user, self.password.as_deref())?;
            loading.link.put(&[b"AUTH", user.name.as_bytes(), user.password.as_bytes()]);
            loading.exchange().await?;
        }
        if let Some(keyspace) = &self.keyspace {
            loading.link.put(&[b"KEYSPACE", keyspace.as_bytes()]);
            loading.exchange().await?;
        }
        // A node that redirects clients forwards these commands. Another one refuses this, which does not matter.
        loading.link.send_request(&[b"ASKING"]).await.map_err(|error| self.unreachable(&error))?;
        for database in databases {
            loading.enter(*database).await?;
        }
        if self.replace {
            // Delete all keys first, because the scores of a leaderboard have keys of their own.
            self.remove_present(&mut loading).await?;
        }
        let (mut loaded, mut left_out) = (KeyCounts::default(), KeyCounts::default());
        let progress = progress_line("{pos} of {len} keys");
        progress.set_length(keys);
        let mut reader = redis_file::open(&self.file)?;
        while let Some(item) = reader.next().map_err(|error| unreadable(&self.file, &error))? {
            match item {
                Item::Key(key) if !is_taken(key.kind) => left_out.add(key.kind),
                Item::Key(key) => {
                    progress.inc(1);
                    loaded.add(key.kind);
                    loading.begin(key).await?;
                }
                Item::Part(part) => loading.add(part).await?,
                Item::Command(args) => {
                    loading.link.put(&args.iter().map(|arg| &arg[..]).collect::<Vec<_>>());
                    loading.exchange_much().await?;
                }
            }
        }
        loading.end_key();
        loading.exchange().await?;
        drop(progress);
        println!("loaded {} into {}", loaded.text(), self.to);
        if left_out.keys() > 0 {
            println!("skipped, because Quorate does not support them: {}", left_out.text());
        }
        Ok(())
    }

    /// Deletes the existing keys that are also in the file.
    async fn remove_present(&self, loading: &mut Loading<'_>) -> Result<(), Failure> {
        let mut reader = redis_file::open(&self.file)?;
        while let Some(item) = reader.next().map_err(|error| unreadable(&self.file, &error))? {
            if let Item::Key(key) = item
                && is_taken(key.kind)
            {
                loading.enter(key.database).await?;
                loading.link.put(&[b"DEL", &key.name]);
                loading.exchange_much().await?;
            }
        }
        loading.exchange().await
    }

    fn unreachable(&self, error: &io::Error) -> Failure {
        Failure::new(format!("{}: {error}; check --to, and that a node serves Redis clients there", self.to))
    }
}

/// Data that was read but not sent yet.
struct Loading<'a> {
    args: &'a Args,
    link: RedisLink,
    database: Option<u64>,
    /// The databases that may be written to.
    entered: BTreeSet<u64>,
    commands: Commands,
}

impl Loading<'_> {
    async fn begin(&mut self, key: Key) -> Result<(), Failure> {
        self.end_key();
        self.enter(key.database).await?;
        self.commands.begin(key);
        Ok(())
    }

    /// Selects the database for the next requests, if it may be written to.
    async fn enter(&mut self, database: u64) -> Result<(), Failure> {
        if self.database.replace(database) == Some(database) {
            return Ok(());
        }
        self.link.put(&[b"SELECT", database.to_string().as_bytes()]);
        self.exchange().await?;
        if !self.entered.insert(database) {
            return Ok(());
        }
        let size =
            self.link.send_request(&[b"DBSIZE"]).await.map_err(|error| self.args.unreachable(&error))?;
        match size {
            Reply::Integer(0) => Ok(()),
            Reply::Integer(_) if self.args.replace => Ok(()),
            Reply::Integer(keys) => Err(Failure::new(format!(
                "database {database} at {} already contains {keys} keys: use --replace to load the file anyway and overwrite keys that are in both",
                self.args.to
            ))),
            refusal => Err(self.refused(&refusal)),
        }
    }

    async fn add(&mut self, part: Part) -> Result<(), Failure> {
        self.commands.add(part, |command| self.link.put(command));
        self.exchange_much().await
    }

    fn end_key(&mut self) {
        self.commands.end_key(self.args.postponed_ms, |command| self.link.put(command));
    }

    /// Sends the requests if there are many.
    async fn exchange_much(&mut self) -> Result<(), Failure> {
        if self.link.len_bytes() >= TOGETHER_LEN_BYTES { self.exchange().await } else { Ok(()) }
    }

    /// Sends the requests and checks all responses.
    async fn exchange(&mut self) -> Result<(), Failure> {
        let replies = self.link.exchange().await.map_err(|error| self.args.unreachable(&error))?;
        replies.iter().find(|reply| reply.is_error()).map_or(Ok(()), |reply| Err(self.refused(reply)))
    }

    fn refused(&self, reply: &Reply) -> Failure {
        let text = match reply {
            Reply::Error(text) => String::from_utf8_lossy(text).into_owned(),
            other => format!("{other:?}"),
        };
        Failure::new(format!(
            "{} rejected a command: {text}. Fix the cause, then run this command again with --replace, which overwrites keys but deletes none",
            self.args.to
        ))
    }
}
