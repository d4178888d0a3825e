//! The destination of a dump file or an import, which the user names by its port for Redis clients.

use super::feeder::{Plan, declaration_of};
use super::{failed, now};
use crate::api::Api;
use crate::redis::connect::{connect_to, connect_to_any};
use quorate_backup::{Mirror, ValueFile};
use quorate_command::confirmation::Confirmation;
use quorate_command::connection::ConnectionArgs;
use quorate_command::failure::Failure;
use quorate_command::output::{counted, text};
use quorate_health::text::bytes;
use quorate_membership::{Merge, MergeMode, Selection};
use quorate_node::declaration::{DATABASES_MAX, Data, Keyspace};
use quorate_redis_client::RedisLink;
use quorate_redis_data::transfer::Obstacle;
use quorate_redis_data::{ENTRY_LEN_MAX_BYTES, rdb};
use quorate_resp::Reply;
use std::cell::Cell;

/// The flags of `quorate import` for all sources.
#[derive(clap::Args, Clone, Copy, Debug)]
pub(crate) struct LoadOptions {
    /// Write into databases that already contain keys, and overwrite keys that are in both; all
    /// others stay
    #[arg(long)]
    pub replace: bool,
    /// Leave out keys of types that Quorate does not have, such as JSON, vector sets and arrays
    #[arg(long)]
    pub skip_unsupported: bool,
    /// Print the report as JSON
    #[arg(long)]
    pub json: bool,
    #[command(flatten)]
    confirmation: Confirmation,
}

/// A field in a reply to `INFO`.
pub(crate) fn info_field<'a>(info: &'a Reply, name: &str) -> Option<&'a str> {
    let Reply::Bulk(info) = info else { return None };
    str::from_utf8(info).ok()?.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'))
}

/// Some nodes of a cluster, or another server.
pub(crate) struct RedisPort<'a> {
    pub addresses: Vec<String>,
    pub connection: &'a ConnectionArgs,
    pub replaces: bool,
    /// It counts for all attempts.
    confirmation: Cell<Confirmation>,
}

/// Sends the requests of a link, and returns their replies unless one is an error.
pub(crate) async fn exchange(link: &mut RedisLink) -> Result<Vec<Reply>, Failure> {
    let replies = link
        .exchange()
        .await
        .map_err(|error| Failure::new(format!("the destination does not respond: {error}")))?;
    match replies.iter().find(|reply| reply.is_error()) {
        Some(Reply::Error(why)) => {
            Err(Failure::new(format!("the destination has rejected a command: {}", text(why))))
        }
        _ => Ok(replies),
    }
}

impl RedisPort<'_> {
    pub fn new(
        addresses: Vec<String>,
        connection: &ConnectionArgs,
        options: LoadOptions,
    ) -> RedisPort<'_> {
        RedisPort {
            addresses,
            connection,
            replaces: options.replace,
            confirmation: Cell::new(options.confirmation),
        }
    }

    /// The same port with `--replace`, which is confirmed.
    pub fn replacing(&self) -> RedisPort<'_> {
        RedisPort {
            addresses: self.addresses.clone(),
            connection: self.connection,
            replaces: true,
            confirmation: Cell::new(Confirmation { yes: true }),
        }
    }

    /// Connects to the first node that responds.
    pub async fn connect(&self) -> Result<RedisLink, Failure> {
        connect_to_any(&self.addresses, self.connection).await
    }

    /// Checks that the databases which get keys have none, unless these may be replaced.
    pub async fn check_empty(&self, file: &ValueFile) -> Result<(), Failure> {
        let mut link = self.connect().await?;
        let confirmation = self.confirmation.replace(Confirmation { yes: true });
        let must_count = !(self.replaces && confirmation.yes);
        let mut overwritten_max = 0;
        for (database, new) in
            file.counts.keys.iter().enumerate().filter(|(_, keys)| **keys > 0 && must_count)
        {
            link.put(&[b"SELECT", database.to_string().as_bytes()]);
            link.put(&[b"DBSIZE"]);
            if let [_, Reply::Integer(keys @ 1..)] = exchange(&mut link).await?[..] {
                if self.replaces {
                    overwritten_max += keys.unsigned_abs().min(*new);
                    continue;
                }
                return Err(Failure::new(format!(
                    "database {database} already contains {}: use --replace to load the data anyway and overwrite keys \
                     that are in both",
                    counted(keys as usize, "key", "keys")
                )));
            }
        }
        self.check_functions(&mut link, file).await?;
        if overwritten_max == 0 {
            return Ok(());
        }
        let effect = format!(
            "This overwrites up to {} of the destination.",
            counted(overwritten_max as usize, "key", "keys")
        );
        super::on_thread(move || confirmation.ask(&effect)).await
    }

    /// Checks that the libraries of `file` can be loaded beside the present ones. Each keyspace has
    /// its own.
    async fn check_functions(&self, link: &mut RedisLink, file: &ValueFile) -> Result<(), Failure> {
        let gets_them = |(database, keys): &(usize, &u64)| {
            **keys > 0 || *database == 0 && file.counts.total() == 0
        };
        for (database, _) in file
            .counts
            .keys
            .iter()
            .enumerate()
            .filter(gets_them)
            .filter(|_| !file.libraries.is_empty())
        {
            link.put(&[b"SELECT", database.to_string().as_bytes()]);
            link.put(&[b"FUNCTION", b"DUMP"]);
            // A keyspace without a leader has no functions.
            let [_, Reply::Bulk(dumped)] = &link.exchange().await.map_err(failed)?[..] else {
                continue;
            };
            let present = rdb::functions(dumped, ENTRY_LEN_MAX_BYTES).map_err(failed)?;
            let mut both = Mirror::default();
            for code in
                present.iter().chain(file.libraries.iter().filter(|code| !present.contains(code)))
            {
                let words =
                    ["FUNCTION", "LOAD"].into_iter().chain(self.replaces.then_some("REPLACE"));
                let command = words.map(Into::into).chain([code.clone()]).collect();
                both.execute(0, command, now()).map_err(|why| {
                    Failure::new(format!(
                        "nothing was written: the functions conflict with those of the destination: {why}"
                    ))
                })?;
            }
        }
        Ok(())
    }

    /// `None` if the server is no Quorate, or the user is a tenant.
    pub async fn find_cluster(&self) -> Result<Option<Cluster>, Failure> {
        self.connect().await?;

        let mut id = None;
        let mut endpoints = Vec::new();
        for address in &self.addresses {
            let Ok(mut link) = connect_to(address, self.connection).await else { continue };
            let Ok(info) = link.send_request(&[b"INFO", b"server"]).await else { continue };
            id = id.or(info_field(&info, "quorate_cluster").and_then(|id| id.parse().ok()));
            for url in info_field(&info, "quorate_client_urls")
                .into_iter()
                .flat_map(|urls| urls.split(','))
            {
                // This machine may know the node by another name than the node itself does.
                endpoints.extend(at_host_of(address, url).filter(|other| other != url));
                endpoints.push(url.to_owned());
            }
        }
        let Some(id) = id else { return Ok(None) };

        let is_named = self.connection.has_endpoints() || endpoints.is_empty();
        let api =
            if is_named { Api::new(self.connection) } else { Api::at(self.connection, endpoints) }?;
        let listed = match api.list().await {
            Err(Failure::Unreachable(why)) => Err(Failure::Unreachable(format!(
                "{why}. This command also needs the port for etcd and HTTP clients: name it with --endpoints"
            ))),
            listed => listed,
        };

        let mut keyspaces = Vec::new();
        for info in listed?.keyspaces.iter().filter(|info| info.data == Data::Redis) {
            match &self.connection.keyspace {
                Some(name) if *name != info.name => {}
                // A named keyspace that has no database of its own gets all databases.
                Some(_) if info.databases.is_empty() => {
                    keyspaces.push((declaration_of(info), (0..DATABASES_MAX).collect()));
                }
                // As for its clients, database 0 stands for its own one.
                Some(_) if info.declaration.select.is_some_and(|number| number > 0) => {
                    keyspaces.push((declaration_of(info), [&[0], &info.databases[..]].concat()));
                }
                _ => keyspaces.push((declaration_of(info), info.databases.clone())),
            }
        }
        keyspaces.retain(|(_, databases)| !databases.is_empty());
        keyspaces.sort_unstable_by_key(|(_, databases)| databases[0]);
        Ok(Some(Cluster { api, id, replaces: self.replaces, keyspaces }))
    }
}

/// `url` with the host of `address`.
fn at_host_of(address: &str, url: &str) -> Option<String> {
    if [address, url].into_iter().any(|either| quorate_tls::socket_path(either).is_some()) {
        return None;
    }
    Some(format!(
        "{}://{}:{}",
        url.split_once("://")?.0,
        address.rsplit_once(':')?.0,
        url.rsplit_once(':')?.1
    ))
}

/// A destination that runs jobs.
pub(crate) struct Cluster {
    pub api: Api,
    id: u64,
    replaces: bool,
    /// The keyspaces that can get keys, with their databases. The first one has the lowest.
    keyspaces: Vec<(Keyspace, Vec<u16>)>,
}

impl Cluster {
    /// Checks that the keys of `file` fit, and plans a job for each keyspace that gets some. If
    /// none does, the first one gets a job.
    pub fn plans(&self, source: &str, file: &ValueFile) -> Result<Vec<(&Keyspace, Plan)>, Failure> {
        let has_keys = |database: &u16| file.counts.keys[usize::from(*database)] > 0;
        let has_keyspace = |database: &u16| {
            self.keyspaces.iter().any(|(_, databases)| databases.contains(database))
        };
        let without_keyspace =
            (0..DATABASES_MAX).filter(has_keys).filter(|database| !has_keyspace(database));
        let mut problems: Vec<String> = without_keyspace
            .map(|database| {
                format!("the destination has no database {database}, and keys keep their numbers")
            })
            .collect();

        let mut used: Vec<_> =
            self.keyspaces.iter().filter(|(_, databases)| databases.iter().any(has_keys)).collect();
        if used.is_empty() {
            used.extend(self.keyspaces.first());
        }
        let has_functions =
            file.incompatible_keys.contains_key(&(DATABASES_MAX, Obstacle::Functions));
        if has_functions && !used.iter().any(|(keyspace, _)| keyspace.level.has_leader()) {
            problems.push(Obstacle::Functions.to_string());
        }

        let mut plans = Vec::new();
        for (keyspace, databases) in used {
            let len_bytes =
                databases.iter().map(|database| file.memory_bytes[usize::from(*database)]).sum();
            problems.extend(incompatible_keys(keyspace, databases, file));
            if let Some(limit) = keyspace.quota_bytes.filter(|limit| limit.0 < len_bytes) {
                let [needed, limit] = [len_bytes, limit.0].map(bytes);
                problems.push(format!(
                    "keyspace {} would refuse or evict keys: they need {needed}, and its limit is {limit}",
                    keyspace.name
                ));
            }

            let merge = Merge { mode: MergeMode::Import, selection: Selection::default() };
            let mut plan = Plan::new(source.to_owned(), keyspace, Some(merge), len_bytes)?;
            plan.databases
                .retain(|database, _| *database >= DATABASES_MAX || databases.contains(database));
            // As for its clients, database 0 of a named keyspace stands for its own one.
            plan.databases.entry(0).and_modify(|number| *number = keyspace.select.unwrap_or(0));
            plan.request.cluster = Some(self.id);
            plan.request.load.overwrites_nothing = !self.replaces;
            plans.push((keyspace, plan));
        }

        if problems.is_empty() {
            Ok(plans)
        } else {
            Err(Failure::new(format!("nothing was written:\n  {}", problems.join("\n  "))))
        }
    }
}

/// Describes the keys in these databases that a keyspace cannot hold.
fn incompatible_keys(keyspace: &Keyspace, databases: &[u16], file: &ValueFile) -> Vec<String> {
    let target = keyspace.target();
    let mut problems = Vec::new();
    for ((database, obstacle), (keys, key)) in
        file.incompatible_keys.iter().filter(|((database, _), _)| databases.contains(database))
    {
        let is_refused = match obstacle {
            Obstacle::List
            | Obstacle::Stream
            | Obstacle::FieldExpiry
            | Obstacle::Leaderboard
            | Obstacle::Functions => !target.has_leader,
            Obstacle::LeaderboardInOneShard => target.has_leader && target.is_sharded,
        };
        if is_refused {
            let keys = counted(*keys as usize, "key", "keys");
            let key = text(&key[..key.len().min(100)]);
            problems
                .push(format!("database {database} cannot hold {keys}, such as {key}: {obstacle}"));
        }
    }
    problems
}
