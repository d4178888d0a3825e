//! `quorate snapshot load`: loads Redis dump files into a running cluster.

use super::deadlines;
use super::redis_file::{self, KeyCounts, kind_name, unreadable};
use bytes::Bytes;
use quorate_command::args::tcp_address;
use quorate_command::client_tls::ClientTlsArgs;
use quorate_command::connection::{ConnectionArgs, block_on, login};
use quorate_command::failure::Failure;
use quorate_command::output::{progress_line, text};
use quorate_redis_client::RedisLink;
use quorate_redis_data::rdb::{Commands, Item, Kind, Part};
use quorate_redis_server::VALUE_LEN_MAX_BYTES;
use quorate_resp::Reply;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::PathBuf;

/// Send the requests when they reach this size.
const TOGETHER_LEN_BYTES: usize = 256 << 10;

/// Load dump files (RDB) of Redis or Valkey into a running cluster
#[derive(clap::Args, Debug)]
#[command(after_help = "Examples:
  redis-cli --rdb dump.rdb && quorate snapshot load dump.rdb --to 127.0.0.1:6380
  quorate snapshot save redis.rdb --keyspace redis
  quorate snapshot load redis.rdb --to 10.0.0.1:6379

A file is a dump file (dump.rdb), or a backup of a keyspace with Redis data. For a Redis Cluster, name one file of each primary. The keys are written with normal commands, so clients see them appear one after the other. If the command fails halfway, run it again with --replace.")]
pub(crate) struct Args {
    /// The dump files
    #[arg(value_name = "FILE", required = true)]
    files: Vec<PathBuf>,
    /// A node's address for Redis clients
    #[arg(long, value_name = "HOST:PORT", default_value = "127.0.0.1:6379", value_parser = tcp_address)]
    to: String,
    #[command(flatten)]
    options: LoadOptions,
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
    /// Whether all deadlines are [postponed](deadlines).
    #[arg(skip)]
    postpones: bool,
}

/// The flags that `quorate import` has too.
#[derive(clap::Args, Clone, Debug)]
pub(crate) struct LoadOptions {
    /// Write into databases that already contain keys, and overwrite keys that are in both; all others stay
    #[arg(long)]
    pub replace: bool,
    /// Leave out keys of types that Quorate does not have, such as JSON, vector sets and arrays
    #[arg(long)]
    pub skip_unsupported: bool,
}

/// What the files contain.
#[derive(Default)]
pub(crate) struct Survey {
    supported: KeyCounts,
    unsupported: KeyCounts,
    /// The databases that get keys.
    pub databases: BTreeSet<u64>,
    pub has_expiring_fields: bool,
    /// For each database, what only a keyspace with a leader can hold: how many keys, and the first of them.
    needing_leader: BTreeMap<(u64, Feature), (u64, Bytes)>,
}

/// What not every keyspace has.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Feature {
    List,
    Stream,
    ExpiringFields,
}

impl Feature {
    /// A command that needs it and changes nothing, without its key.
    fn probe(self) -> &'static [&'static str] {
        match self {
            Feature::List => &["LPOP", "0"],
            Feature::Stream => &["XDEL", "0-0"],
            Feature::ExpiringFields => &["HPEXPIREAT", "1", "XX", "FIELDS", "1", "quorate:no such field"],
        }
    }

    fn text(self, keys: u64) -> String {
        match self {
            Feature::List => format!("{keys} {}", kind_name(Kind::List, keys)),
            Feature::Stream => format!("{keys} {}", kind_name(Kind::Stream, keys)),
            Feature::ExpiringFields => {
                format!("{keys} {} with fields that expire", kind_name(Kind::Hash, keys))
            }
        }
    }
}

impl Args {
    /// Loads these files into the node at `to`.
    pub(crate) fn of(
        files: Vec<PathBuf>,
        to: String,
        options: LoadOptions,
        postpones: bool,
        connection: &ConnectionArgs,
    ) -> Args {
        let ConnectionArgs { keyspace, user, password, tls, .. } = connection;
        let user = user.clone();
        let password = password.clone();
        let tls = tls.clone();
        Args { files, to, options, keyspace: keyspace.clone(), user, password, tls, postpones }
    }

    pub(super) fn run(&self) -> Result<(), Failure> {
        self.run_checked(|_, _| Ok(())).map(drop)
    }

    /// Before anything is written, `check_key` gets each key with the position of its file.
    pub(crate) fn run_checked(
        &self,
        check_key: impl Fn(usize, &[u8]) -> Result<(), Failure>,
    ) -> Result<Survey, Failure> {
        // First read all files: nothing is written from a damaged file, or from one with unsupported data.
        let survey = self.survey(check_key)?;
        let unsupported = survey.unsupported.text();
        if survey.unsupported.keys() > 0 {
            if !self.options.skip_unsupported {
                return Err(Failure::new(format!(
                    "nothing was written: Quorate does not have the types of {unsupported}. To leave them out, use --skip-unsupported"
                )));
            }
            println!("skipping {unsupported}");
        }
        block_on(self.load(&survey))?;
        Ok(survey)
    }

    /// The items of all files, each with the position of its file. Do not continue after an error.
    fn items(&self) -> impl Iterator<Item = Result<(usize, Item), Failure>> {
        self.files.iter().enumerate().flat_map(|(position, path)| {
            let mut opened = Some(redis_file::open(path));
            std::iter::from_fn(move || {
                let Ok(reader) = opened.as_mut()? else { return opened.take()?.err().map(Err) };
                let item = reader.next().map_err(|error| unreadable(path, &error)).transpose()?;
                Some(item.map(|item| (position, item)))
            })
        })
    }

    fn survey(&self, check_key: impl Fn(usize, &[u8]) -> Result<(), Failure>) -> Result<Survey, Failure> {
        let mut survey = Survey::default();
        let mut name = Bytes::new();
        let mut database = 0;
        let mut is_counted = false;
        for item in self.items() {
            let (file, item) = item?;
            let feature = match &item {
                Item::Key(key) if key.kind == Kind::List => Some(Feature::List),
                Item::Key(key) if key.kind == Kind::Stream => Some(Feature::Stream),
                Item::Command(args) if deadlines::is_for_fields(&args[0]) => Some(Feature::ExpiringFields),
                _ => None,
            };
            let longest = match item {
                Item::Key(key) if !key.kind.is_supported() => {
                    survey.unsupported.add(key.kind);
                    0
                }
                Item::Key(key) => {
                    check_key(file, &key.name)?;
                    survey.supported.add(key.kind);
                    survey.databases.insert(key.database);
                    name = key.name;
                    database = key.database;
                    is_counted = false;
                    name.len()
                }
                Item::Part(Part::String(part) | Part::Element(part) | Part::Scored(part, _)) => part.len(),
                Item::Part(Part::Field(field, value)) => field.len().max(value.len()),
                Item::Command(args) => {
                    survey.has_expiring_fields |= deadlines::is_for_fields(&args[0]);
                    args.iter().map(Bytes::len).max().unwrap_or(0)
                }
            };
            if let Some(feature) = feature.filter(|_| !is_counted) {
                is_counted = true;
                survey.needing_leader.entry((database, feature)).or_insert_with(|| (0, name.clone())).0 += 1;
            }
            if longest > VALUE_LEN_MAX_BYTES {
                let key = text(&name[..name.len().min(100)]).into_owned();
                return Err(Failure::new(format!(
                    "key {key} contains a string of {longest} bytes, and the maximum is {VALUE_LEN_MAX_BYTES}: delete it in Redis, and save the file again"
                )));
            }
        }
        Ok(survey)
    }

    async fn load(&self, survey: &Survey) -> Result<(), Failure> {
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
        for database in &survey.databases {
            loading.enter(*database).await?;
        }
        self.check_features(survey, &mut loading).await?;
        if self.options.replace {
            // Delete all keys first, because the scores of a leaderboard have keys of their own.
            self.remove_present(&mut loading).await?;
        }
        let progress = progress_line("{pos} of {len} keys");
        progress.set_length(survey.supported.keys());
        for item in self.items() {
            let (_, item) = item?;
            if let Item::Key(key) = &item
                && key.kind.is_supported()
            {
                progress.inc(1);
                loading.end_key();
                loading.enter(key.database).await?;
            }
            loading.add(item).await?;
        }
        loading.end_key();
        loading.exchange().await?;
        drop(progress);
        println!("loaded {} into {}", survey.supported.text(), self.to);
        Ok(())
    }

    /// Fails unless each database can hold its keys.
    async fn check_features(&self, survey: &Survey, loading: &mut Loading<'_>) -> Result<(), Failure> {
        let mut refused = Vec::new();
        for ((database, feature), (keys, key)) in &survey.needing_leader {
            loading.enter(*database).await?;
            let mut probe: Vec<&[u8]> = feature.probe().iter().map(|word| word.as_bytes()).collect();
            probe.insert(1, key);
            let reply = loading.link.send_request(&probe).await.map_err(|error| self.unreachable(&error))?;
            if let Reply::Error(why) = reply
                && !why.starts_with(b"WRONGTYPE")
            {
                let key = text(&key[..key.len().min(100)]);
                refused.push(format!(
                    "\n  database {database} cannot hold {}, such as {key}: {}",
                    feature.text(*keys),
                    text(&why)
                ));
            }
        }
        if refused.is_empty() {
            Ok(())
        } else {
            Err(Failure::new(format!("nothing was written:{}", refused.concat())))
        }
    }

    /// Deletes the existing keys that are also in the files.
    async fn remove_present(&self, loading: &mut Loading<'_>) -> Result<(), Failure> {
        for item in self.items() {
            if let (_, Item::Key(key)) = item?
                && key.kind.is_supported()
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
            Reply::Integer(_) if self.args.options.replace => Ok(()),
            Reply::Integer(keys) => Err(Failure::new(format!(
                "database {database} at {} already contains {keys} keys: use --replace to load the data anyway and overwrite keys that are in both",
                self.args.to
            ))),
            refusal => Err(self.refused(&refusal)),
        }
    }

    async fn add(&mut self, item: Item) -> Result<(), Failure> {
        self.commands.add(item, |command| put(&mut self.link, command, self.args.postpones));
        self.exchange_much().await
    }

    fn end_key(&mut self) {
        self.commands.end_key(|command| put(&mut self.link, command, self.args.postpones));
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

fn put(link: &mut RedisLink, command: &[&[u8]], postpones: bool) {
    match postpones.then(|| deadlines::postponed(command)).flatten() {
        Some((at, time)) => link.put(&[&command[..at], &[&time[..]], &command[at + 1..]].concat()),
        None => link.put(command),
    }
}
