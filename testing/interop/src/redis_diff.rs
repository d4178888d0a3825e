//! `cargo xtask compat redis-diff`: sends the same commands to Redis 8.8 and to a cluster.
//!
//! Random sequences come from seeds (`quorate-redis-oracle`) and are sent with both versions of the
//! protocol. Responses must have the same bytes. Where Redis leaves the response open, any allowed
//! one is accepted, and counted with the reason. In the middle of some sequences, nodes are killed
//! and restarted. After others, replicas of the cluster are compared with it.

use crate::redis_cluster::{Endpoint, Kind, TARGET_USAGE, Target};
use crate::redis_differences::Differences;
use crate::redis_replicas::Replicas;
use quorate_redis_oracle::{
    Connection, Pair, Script, Server, compare, compare_clients, reason, sequence,
};
use quorate_resp::Protocol;
use quorate_types::Rng;
use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

const USAGE: &str = "options:
  --endpoint HOST:PORT   compare this server instead of a new cluster; it loses all its data
  --sequences N          sequences for each version of the protocol (1000)
  --seed N               seed of the first sequence (1)
  --restarts N           in so many sequences, kill and restart nodes (6)
  --splits N             in so many sequences, split a shard or convert the keyspace at a random step (0)
  --replicas N           after so many sequences, compare a Valkey and a Redis that follow the backup (0)";
const PROTOCOLS: [Protocol; 2] = [Protocol::Resp2, Protocol::Resp3];
/// The step before which nodes are restarted. Most keys exist then, and some writes still follow.
const RESTART_STEP: usize = 15;
/// How much later than its reply a notification may arrive from another node.
const MESSAGE_DELAY: Duration = Duration::from_millis(30);

/// What to compare.
#[derive(PartialEq, Eq, Debug)]
pub struct Options {
    endpoint: Option<String>,
    sequences: u64,
    seed: u64,
    restarts: u64,
    splits: u64,
    replicas: u64,
    /// Whether to compare what subscribers receive. That depends on short timeouts.
    has_subscribers: bool,
}

impl Options {
    /// The short form.
    pub const SMOKE: Options = Options {
        endpoint: None,
        sequences: 10,
        seed: 1,
        restarts: 1,
        splits: 0,
        replicas: 0,
        has_subscribers: false,
    };

    fn parse(arguments: &[String]) -> Result<Options, String> {
        let mut options =
            Options { sequences: 1_000, restarts: 6, has_subscribers: true, ..Options::SMOKE };
        let usage = format!("{USAGE}\n{TARGET_USAGE}");
        for pair in arguments.chunks(2) {
            let [name, value] = pair else {
                return Err(format!("{} needs a value\n{usage}", pair[0]));
            };
            let number =
                || value.parse().map_err(|_| format!("{name}: {value:?} must be a number"));
            match name.as_str() {
                "--endpoint" => options.endpoint = Some(value.clone()),
                "--sequences" => options.sequences = number()?,
                "--seed" => options.seed = number()?,
                "--splits" => options.splits = number()?,
                "--replicas" => options.replicas = number()?,
                "--restarts" => options.restarts = number()?,
                other => return Err(format!("unknown option {other:?}\n{usage}")),
            }
        }
        if options.endpoint.is_some() {
            options.restarts = 0;
            options.splits = 0;
            options.replicas = 0;
        }
        Ok(options)
    }
}

/// Starts a cluster, and compares it with Redis.
///
/// # Errors
/// If something could not be prepared, or the differences that are not documented.
pub fn run(root: &Path, arguments: &[String]) -> Result<(), String> {
    let (target, arguments) = Target::take(arguments);
    let options = Options::parse(&arguments)?;
    let redis = start_redis()?;
    let dir = root.join("target/redis-diff");
    let endpoint = Endpoint::open(root, &target, options.endpoint.as_deref(), &dir)?;
    let replicas = match &endpoint {
        Endpoint::Started(cluster) if options.replicas > 0 => Some(Replicas::start(cluster, &dir)?),
        _ => None,
    };
    check(&redis, &endpoint, replicas.as_ref(), &options)
}

/// Starts the Redis to compare with.
///
/// # Errors
/// If it cannot be installed.
pub fn start_redis() -> Result<Server, String> {
    xtask::conda::install(&xtask::repository(), xtask::conda::REDIS)?;
    Server::reference(&[]).ok_or_else(|| "Redis cannot be installed".to_owned())
}

/// Compares the responses, and prints the allowed differences.
///
/// # Errors
/// The differences that are not documented.
pub fn check(
    redis: &Server,
    endpoint: &Endpoint,
    replicas: Option<&Replicas<'_>>,
    options: &Options,
) -> Result<(), String> {
    let mut differences =
        Differences::new(if options.splits > 0 { Kind::Sharded } else { endpoint.kind() });
    for protocol in PROTOCOLS {
        let mut found = compare(Script::Connection, redis.address(), endpoint.address(), protocol);
        if options.has_subscribers {
            found.extend(compare_clients(
                redis.address(),
                endpoint.address(),
                protocol,
                MESSAGE_DELAY,
            ));
        }
        found
            .iter()
            .for_each(|difference| differences.note(difference, &format!("{protocol:?}: ")));
    }
    let seeds = || options.seed..options.seed + options.sequences;
    let total = options.sequences * PROTOCOLS.len() as u64;
    let mut compared = 0;
    let mut restarts = 0;
    let mut splits = 0;
    let mut comparisons = 0;
    let mut free = BTreeMap::<String, u64>::new();
    let runs = PROTOCOLS.into_iter().flat_map(|protocol| seeds().map(move |seed| (protocol, seed)));
    for (number, (protocol, seed)) in (1..).zip(runs) {
        let steps = sequence(seed);
        let mut theirs = redis.connect(protocol);
        let mut ours = Connection::open(endpoint.address(), protocol);
        let mut pair = Pair::new(&mut theirs, protocol).beside(&mut ours);
        let must_restart = number * options.restarts >= (restarts + 1) * total;
        let pause = if must_restart {
            RESTART_STEP
        } else {
            Rng::new(seed).below(steps.len() as u64) as usize
        };
        let outcome = pair.run_some(&steps[..pause]);
        if outcome.is_ok() && must_restart {
            endpoint.restart(restarts as usize)?;
            pair.reconnect(Connection::open(endpoint.address(), protocol));
            restarts += 1;
        }
        if outcome.is_ok() && number * options.splits >= (splits + 1) * total {
            endpoint.reshard(splits)?;
            splits += 1;
        }
        let outcome = outcome.and_then(|()| pair.run(&steps[pause..]));
        if let Ok(differed) = &outcome {
            compared += steps.len();
            differed.iter().for_each(|command| *free.entry(command.clone()).or_default() += 1);
        }
        for text in pair.into_wrong_reads().into_iter().chain(outcome.err()) {
            // The last three lines are the command and the two replies.
            let last = text.rmatch_indices('\n').nth(2).map_or(0, |(at, _)| at + 1);
            let context = format!("--seed {seed} --sequences 1, {protocol:?}: {}", &text[..last]);
            differences.note(&text[last..], &context);
        }

        if let Some(replicas) = replicas
            && number * options.replicas >= (comparisons + 1) * total
        {
            replicas.compare().map_err(|error| format!("after the seed {seed}: {error}"))?;
            comparisons += 1;
        }
    }
    println!(
        "redis-diff: {compared} responses compared, with {restarts} restarts, {splits} changes of shards and {comparisons} comparisons of replicas"
    );
    for (command, count) in free {
        println!(
            "  allowed    {count:>5} times: {command}: {}",
            reason(&command).unwrap_or_default()
        );
    }
    endpoint.check_logs().and(differences.report())
}

#[cfg(test)]
mod tests {
    use super::Options;

    #[test]
    fn options() {
        let parse = |line: &str| {
            let arguments: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
            Options::parse(&arguments)
                .map(|options| (options.endpoint.is_some(), options.sequences, options.seed))
        };
        assert_eq!(parse(""), Ok((false, 1_000, 1)));
        assert_eq!(parse("--endpoint 127.0.0.1:6379 --seed 7 --sequences 3"), Ok((true, 3, 7)));
        for wrong in ["--seed", "--seed x", "--fast yes"] {
            assert!(parse(wrong).is_err(), "{wrong}");
        }
    }
}
