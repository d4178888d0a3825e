//! `quorate backup follow`: drives a [`Follower`], and serves its commands to replicas.
//!
//! One thread reads the backup and has the copy, so it also writes the dumps. Another one has the
//! port, and keeps replicas connected while the first one waits for the bucket.

mod backlog;
mod port;
mod primary;

use super::archive::Archive;
use super::moment::show;
use super::options::{Context, Origin, failed, read_trimmed};
use crate::job::interrupted;
use crate::load::memory::BASE_BYTES;
use crate::load::now;
use backlog::Backlog;
use port::Port;
pub(super) use primary::LAG_USUAL_MAX_MS;
use primary::{Dump, Primary, Request};
use quorate_archive::{FollowError, Follower, Progress, ReadError, Source};
use quorate_backup::{DumpWriter, check_temporary_space, random_hash_seed};
use quorate_command::connection::block_on;
use quorate_command::failure::Failure;
use quorate_command::output::counted;
use quorate_health::text::{bytes, time};
use quorate_redis_data::UnixMs;
use quorate_redis_data::rdb::Flavor;
use quorate_tls::{Acceptor, Identity, Listener, TlsOptions};
use serde_json::json;
use std::fs::File;
use std::io::BufWriter;
use std::net::{SocketAddr, TcpListener};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver};
use std::time::{Duration, Instant};
use tokio::sync::oneshot;

/// How often the manifests are read. Each leader writes one every few seconds.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The pause after an error. The next step may load all data again.
const RETRY_PAUSE: Duration = Duration::from_secs(3);
/// How often the lag is printed.
const REPORT_INTERVAL: Duration = Duration::from_secs(10);
/// The backlog gets this part of the memory, up to a limit.
const BACKLOG_SHARE: u64 = 8;
const BACKLOG_MAX_BYTES: u64 = 4 << 30;
/// No key has expired at this time, whatever is subtracted from it.
const LONG_AGO: UnixMs = UnixMs(i64::MIN / 2);

/// What a Valkey or Redis does not get, or cannot use.
pub(super) const LEFT_BEHIND: [&str; 4] = [
    "users, settings and other keyspaces",
    "cached scripts, and what XADD IDMP remembers",
    "the rules of leaderboards: their scores become plain sorted sets",
    "the services: their keys, which begin with quorate:, become plain keys",
];

/// Follow the backup of a keyspace, and serve it to Valkey or Redis replicas
#[derive(clap::Args, Debug)]
#[command(after_help = "Examples:
  quorate backup follow redis
  valkey-cli -p 6390 REPLICAOF 127.0.0.1 6400
  quorate backup follow redis --from s3://backups/production
  quorate backup follow redis --listen 0.0.0.0:6400 --password-file password --cert-file cert.pem --key-file key.pem

The command acts as a Redis primary for Valkey 9, Redis 8 and `quorate import --follow`. Replicas are some seconds behind the cluster, and never have half of a transaction. The command needs memory for all data of the keyspace, and checks that first. It runs until Ctrl-C, and stores nothing: after a restart, replicas load all data again.

The keyspace must be linearizable or sequential. To move to the replica, use `quorate backup leave`. INFO on the port shows the lag of each replica.")]
pub(crate) struct Args {
    /// Name of a keyspace with Redis data
    keyspace: String,
    /// Address for replicas. They get all data, so an address that other machines can reach needs a
    /// password and TLS
    #[arg(long, value_name = "HOST:PORT", default_value = "127.0.0.1:6400")]
    listen: SocketAddr,
    /// File with the password that replicas must send. Valkey calls it primaryauth, and Redis
    /// masterauth
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,
    /// TLS certificate of that address
    #[arg(long, value_name = "FILE", requires = "key_of_certificate")]
    cert_file: Option<PathBuf>,
    /// Key of that certificate
    #[arg(long = "key-file", value_name = "FILE", requires = "cert_file")]
    key_of_certificate: Option<PathBuf>,
    #[command(flatten)]
    origin: Origin,
}

impl Args {
    pub(super) fn run(&self, context: &Context) -> Result<(), Failure> {
        let (password, tls) = self.security()?;
        let listener = TcpListener::bind(self.listen).map_err(|error| {
            Failure::new(format!("cannot listen on {}: {error}. Use --listen", self.listen))
        })?;

        let archive =
            Archive::open(context, self.origin.destination()?, self.origin.branch.as_deref())?;
        let mut following = self.begin(context, archive, listener.local_addr()?)?;
        serve(listener, Port::new(following.primary.clone(), password, tls))?;
        following.run()
    }

    fn security(&self) -> Result<(Option<String>, Option<Acceptor>), Failure> {
        let password = self.password_file.as_deref().map(read_trimmed).transpose()?;
        if password.as_deref() == Some("") {
            return Err(Failure::Usage("the file of --password-file is empty".to_owned()));
        }

        let files = self.cert_file.clone().zip(self.key_of_certificate.clone());
        let identity = files.map(|(cert, key)| Identity { cert, key });
        if !self.listen.ip().is_loopback() && (password.is_none() || identity.is_none()) {
            return Err(Failure::Usage(format!(
                "whoever connects to {} gets all data: add --password-file, --cert-file and --key-file, or listen on 127.0.0.1",
                self.listen
            )));
        }

        let options = identity.map(|it| TlsOptions { identity: Some(it), ..TlsOptions::default() });
        let tls =
            options.map(|options| Acceptor::new(&options, &[])).transpose().map_err(failed)?;
        Ok((password, tls))
    }

    fn begin<'a>(
        &self,
        context: &'a Context,
        mut archive: Archive<'a>,
        address: SocketAddr,
    ) -> Result<Following<'a>, Failure> {
        // The backup may have been enabled a moment ago.
        archive.wait_while(|manifest| {
            manifest.keyspaces().all(|keyspace| keyspace.declaration.name != self.keyspace)
        })?;
        let newest = archive.all_named(&self.keyspace)?.pop().expect("there is at least one");
        archive.begin(format!("reading {}", self.keyspace), newest.len_bytes);

        let backlog_bytes = archive.memory_limits().max_bytes / BACKLOG_SHARE;
        let backlog = Backlog::new(backlog_bytes.min(BACKLOG_MAX_BYTES));
        let (sender, requests) = mpsc::channel();
        Ok(Following {
            context,
            archive,
            address,
            follower: Follower::new(&self.keyspace, random_hash_seed().0),
            primary: Arc::new(Primary::new(self.keyspace.clone(), backlog, sender)),
            requests,
            waiting: Vec::new(),
            reported_at: Instant::now(),
        })
    }
}

/// Starts the thread of the port. It also receives the signals.
fn serve(listener: TcpListener, port: Port) -> Result<(), Failure> {
    listener.set_nonblocking(true)?;
    let requests = port.primary.requests.clone();
    let serving = async move {
        tokio::spawn(port.run(Listener::new(tokio::net::TcpListener::from_std(listener)?)));
        interrupted().await?;
        let _ = requests.send(Request::Stop);

        // The other thread sees that only after its step.
        interrupted().await?;
        Err::<(), _>(Failure::new("interrupted"))
    };

    std::thread::Builder::new().name("port".to_owned()).spawn(move || {
        let Err(failure) = block_on(serving) else { return };
        eprintln!("error: {failure}");
        std::process::exit(1);
    })?;
    Ok(())
}

struct Following<'a> {
    context: &'a Context,
    archive: Archive<'a>,
    address: SocketAddr,
    follower: Follower,
    primary: Arc<Primary>,
    requests: Receiver<Request>,
    /// The replicas that wait for a dump.
    waiting: Vec<(Flavor, oneshot::Sender<Dump>)>,
    reported_at: Instant,
}

impl Following<'_> {
    fn run(&mut self) -> Result<(), Failure> {
        loop {
            let pause = self.step()?;
            self.describe_copy();
            if !self.serve_requests(pause) {
                return Ok(());
            }

            if !pause.is_zero() {
                self.refresh()?;
            }
            if self.reported_at.elapsed() >= REPORT_INTERVAL {
                self.report_lag()?;
            }
        }
    }

    fn describe_copy(&self) {
        let mut state = self.primary.state();
        state.is_whole = self.follower.whole_copy().is_some();
        state.snapshot_id = state.id.and_then(|id| self.archive.manifest.snapshot_ids(id).last());
    }

    /// Returns how long to wait for a newer manifest.
    fn step(&mut self) -> Result<Duration, Failure> {
        match self.follower.step(&self.archive, &self.archive.manifest, i64::MAX) {
            Ok(Progress::CaughtUp) => return Ok(POLL_INTERVAL),
            Ok(Progress::Advanced(commands)) => {
                self.primary.send(commands, self.follower.moment().map(|(_, at_ms)| at_ms));
                self.set_problem(None);
            }
            Ok(Progress::Copied) => self.on_copied()?,
            Ok(Progress::Paused(reason)) => {
                self.set_problem(Some(format!("{reason}. Replicas will load all data again")));
            }
            Err(error) if error.is_temporary() => {
                self.set_problem(Some(error.to_string()));
                return Ok(RETRY_PAUSE);
            }
            Err(error) => return Err(self.failure(&error)),
        }
        Ok(Duration::ZERO)
    }

    fn failure(&self, error: &FollowError) -> Failure {
        let mut text = format!("cannot follow keyspace {}: {error}", self.primary.keyspace);
        if let FollowError::Read(ReadError::NoMemory { needed_bytes, .. }) = error {
            text += &format!(". With its buffers, it needs {}", bytes(needed_bytes + BASE_BYTES));
        }
        Failure::new(text)
    }

    /// Replicas keep their data during an outage of any length.
    fn refresh(&mut self) -> Result<(), Failure> {
        if let Err(failure) = self.archive.refresh() {
            self.set_problem(Some(failure.to_string()));
        }
        self.archive.fork.clone().map_or(Ok(()), |fork| Err(Failure::new(fork)))
    }

    fn set_problem(&self, problem: Option<String>) {
        let before = std::mem::replace(&mut self.primary.state().problem, problem.clone());
        match problem {
            _ if problem == before => {}
            Some(problem) => self.archive.progress.suspend(|| eprintln!("waiting: {problem}")),
            None => eprintln!("following again"),
        }
    }

    fn on_copied(&mut self) -> Result<(), Failure> {
        self.archive.progress.finish_and_clear();
        let (keyspace, at_ms) = self.follower.moment().expect("there is a copy");
        let mut history = [0; 20];
        getrandom::fill(&mut history).map_err(|error| Failure::new(error.to_string()))?;
        let history = history.map(|byte| format!("{byte:02x}")).concat();
        self.primary.restart(history, keyspace.id, at_ms);
        self.primary.state().problem = None;

        let mut keys = 0;
        let mut memory_bytes = 0;
        for (shard, _) in self.follower.whole_copy().into_iter().flatten() {
            keys += shard.sizes().map(|size| size.keys).sum::<usize>();
            memory_bytes += shard.memory_bytes();
        }

        let mut text = format!(
            "following keyspace {} from {}: {} in {}\n  for replicas: REPLICAOF {} {}",
            keyspace.name,
            show(at_ms),
            counted(keys, "key", "keys"),
            bytes(memory_bytes),
            self.address.ip(),
            self.address.port()
        );
        text.extend(LEFT_BEHIND.map(|what| format!("\n  left behind:  {what}")));
        let json = json!({
            "event": "copied",
            "address": self.address.to_string(),
            "moment_ms": at_ms,
            "keys": keys,
            "memory_bytes": memory_bytes,
            "left_behind": LEFT_BEHIND,
        });
        self.context.print(&text, &json)
    }

    fn report_lag(&mut self) -> Result<(), Failure> {
        self.reported_at = Instant::now();
        let lag_ms = |at_ms: i64| (now().0 - at_ms).max(0).unsigned_abs();

        let state = self.primary.state();
        let Some(own_ms) = state.backlog.at_ms().map(lag_ms) else { return Ok(()) };
        let mut text = format!("lag {}", time(own_ms));
        let mut replicas = Vec::new();
        for replica in state.replicas.values() {
            let lag = replica.acknowledged.and_then(|at| state.backlog.moment_at(at)).map(lag_ms);
            text +=
                &format!("; replica {}: {}", replica.address, lag.map_or("loading".into(), time));
            replicas.push(json!({ "address": replica.address, "lag_ms": lag }));
        }
        let problem = state.problem(now().0).map(str::to_owned);
        drop(state);

        text.extend(problem.iter().map(|problem| format!("; waiting: {problem}")));
        let json =
            json!({ "event": "lag", "lag_ms": own_ms, "replicas": replicas, "problem": problem });
        self.context.print(&text, &json)
    }

    /// Writes the dumps that replicas request during `pause`. Returns false at a signal to stop.
    fn serve_requests(&mut self, pause: Duration) -> bool {
        let deadline = Instant::now() + pause;
        loop {
            self.write_dumps();
            match self.requests.recv_timeout(deadline.saturating_duration_since(Instant::now())) {
                Ok(Request::Dump(flavor, sender)) => self.waiting.push((flavor, sender)),
                Ok(Request::Stop) => return false,
                Err(_) => return true,
            }
        }
    }

    fn write_dumps(&mut self) {
        self.waiting.retain(|(_, sender)| !sender.is_closed());
        if self.follower.whole_copy().is_none() {
            return;
        }

        for (flavor, sender) in std::mem::take(&mut self.waiting) {
            match self.write_dump(flavor) {
                Ok(file) => {
                    let backlog = &self.primary.state().backlog;
                    let history = backlog.history().to_owned();
                    drop(sender.send(Dump { file, history, offset: backlog.end() }));
                }
                // The replica asks again, and the others continue.
                Err(failure) => eprintln!("cannot write a dump (TMPDIR says where): {failure}"),
            }
        }
    }

    fn write_dump(&self, flavor: Flavor) -> Result<File, Failure> {
        let shards = Vec::from_iter(self.follower.whole_copy().into_iter().flatten());
        check_temporary_space(0, shards.iter().map(|(shard, _)| shard.memory_bytes()).sum())?;

        // All shards have the same libraries.
        let codes = shards.first().map(|(shard, _)| shard.library_codes()).unwrap_or_default();
        for code in codes.iter().filter(|code| flavor == Flavor::Redis && needs_valkey(code)) {
            let title = code.split(|byte| *byte == b'\n').next().unwrap_or_default();
            eprintln!(
                "warning: the library \"{}\" uses the name `server`, which Redis lacks. A Redis replica can exit when it loads it: write `redis` instead",
                title.escape_ascii()
            );
        }

        let file = tempfile::tempfile()?;
        let mut dump =
            DumpWriter::with_flavor(BufWriter::new(&file), LONG_AGO, flavor).map_err(failed)?;
        for (shard, shift_ms) in shards {
            dump.add(shard, shift_ms)?;
        }
        dump.finish().map_err(failed)?;
        Ok(file)
    }
}

/// Whether Lua code seems to use `server`, which is Valkey's second name for `redis`.
fn needs_valkey(code: &[u8]) -> bool {
    let mut names = code.split(|byte| !(byte.is_ascii_alphanumeric() || b"_.".contains(byte)));
    names.any(|name| name.strip_prefix(b"server.").is_some_and(|field| !field.is_empty()))
}

#[cfg(test)]
mod tests {
    use super::needs_valkey;

    #[test]
    fn a_library_in_the_dialect_of_valkey_is_recognized() {
        assert!(needs_valkey(b"#!lua name=f\nserver.register_function('f', f)"));
        assert!(!needs_valkey(b"-- Asks the server.\nreturn redis.call('GET', my_server.key)"));
    }
}
