//! `cargo xtask redis-packages`: runs libraries that use Redis, unmodified, on three nodes.
//!
//! **Problem.** Locks, rate limiters and job queues need more of Redis than their own tests show. **Idea.** Each
//! library does its main job once, in `packages.py` or `packages.js`; some also while the leader is killed.
//! With `--shards`, they run on six nodes with a keyspace with shards, after the clients of Redis Cluster in
//! `cluster.py` and `cluster.js`. `docs/redis-compatibility.md` lists the results.

mod jobs;

use crate::cluster::{WITH_SHARDS, empty_dir};
use crate::libraries::Libraries;
use quorate_processes::{Process, free_address};
use std::fs;
use std::path::Path;
use std::process::Command;
use xtask::{binary, packages};

const PYTHON: [&str; 15] = [
    "redis==8.2.1",
    "limits==5.8.0",
    "throttled-py==3.5.0",
    "walrus==0.9.8",
    "python-redis-lock==4.0.1",
    "pottery==3.0.1",
    "dramatiq==2.2.1",
    "huey==3.5.5",
    "rq==3.1.0",
    "celery==5.7.0",
    "saq==0.26.4",
    "aiocache==0.12.3",
    "flask-caching==2.5.1",
    "apscheduler==3.11.3",
    "django-redis==7.0.0",
];
/// arq requires redis-py 5, but works with the version above. pip would refuse to install both.
const ARQ: [&str; 2] = ["--no-deps", "arq==0.28.0"];
const JAVASCRIPT: [&str; 19] = [
    "ioredis@6.2.0",
    "redis@6.4.0",
    "rate-limiter-flexible@11.6.2",
    "rate-limit-redis@6.0.1",
    "redlock@4.2.0",
    "redis-semaphore@5.8.0",
    "bottleneck@2.19.5",
    "bullmq@6.7.12",
    "bull@4.16.5",
    "bee-queue@2.0.0",
    "node-resque@9.7.1",
    "rsmq@0.12.4",
    "keyv@5.6.0",
    "@keyv/redis@5.1.6",
    "connect-redis@9.0.0",
    "graphql-redis-subscriptions@2.7.0",
    "socket.io@4.8.4",
    "socket.io-client@4.8.4",
    "@socket.io/redis-adapter@8.3.0",
];
/// The functions in `packages.py` that run with `--smoke`, and what they need.
const SMOKE: ([&str; 2], [&str; 2]) = (["redis_py", "rq"], ["redis==8.2.1", "rq==3.1.0"]);
/// The text that the cluster prints when it is ready.
const READY: &str = "redis-cli";

const USAGE: &str = "options:
  --binary FILE   test this binary instead of building one
  --shards         use a keyspace with shards on six nodes, also with clients of Redis Cluster
  --smoke         run only two libraries
  --speed         measure BullMQ beside Redis instead";

/// Runs the libraries with the binary given with `--binary`, or with one that it builds.
///
/// # Errors
/// If something could not be prepared, or a library did not do its job.
pub fn run(root: &Path, arguments: &[String]) -> Result<(), String> {
    let (mode, arguments) = match arguments {
        [rest @ .., mode] | [mode, rest @ ..]
            if ["--shards", "--smoke", "--speed"].contains(&mode.as_str()) =>
        {
            (mode.as_str(), rest)
        }
        all => ("", all),
    };
    let binary = match arguments {
        [] => binary::build(root)?,
        [option, binary] if option == "--binary" => binary.into(),
        _ => return Err(USAGE.to_owned()),
    };
    let dir = root.join("target/redis-packages");
    let programs = root.join("testing/interop/src/redis_packages");
    if mode == "--speed" {
        return jobs::measure(&binary, &dir, &programs);
    }
    if mode == "--smoke" {
        let (names, packages) = SMOKE;
        let libraries = match Libraries::install(&dir, &packages, &[]) {
            Ok(libraries) => libraries,
            Err(error) => {
                quorate_processes::skip(format!("the libraries cannot be installed: {error}"));
                return Ok(());
            }
        };
        let cluster = Cluster::start(&binary, &dir.join("data"))?;
        let arguments = cluster.ports.iter().cloned().chain(names.map(str::to_owned)).collect::<Vec<_>>();
        return libraries.run_python(&programs.join("packages.py"), &arguments);
    }
    let libraries = Libraries::install(&dir, &PYTHON, &JAVASCRIPT)?;
    Libraries::install(&dir, &ARQ, &[])?;
    let run = |name: &str, options: &[&str]| {
        let cluster = Cluster::start_with(&binary, &dir.join(name), options)?;
        let option = (!mode.is_empty()).then(|| mode.to_owned());
        let arguments: Vec<_> = cluster.ports.iter().cloned().chain(option).collect();
        libraries.run(&programs.join(format!("{name}.py")), &programs.join(format!("{name}.js")), &arguments)
    };
    if mode.is_empty() {
        return run("packages", &[]);
    }
    packages::need(&["redis-tools"])?;
    let config = dir.join("keyspaces.toml").display().to_string();
    fs::write(&config, WITH_SHARDS).map_err(|source| format!("cannot write {config}: {source}"))?;
    let options = ["--nodes", "6", "--config", &config];
    run("cluster", &[&options[..], &["--redis-followers", "redirect"]].concat())?;
    run("packages", &options)
}

/// Nodes in separate processes, so that one can be killed; they are stopped when this is dropped.
pub struct Cluster {
    _process: Process,
    /// For Redis clients, one for each node.
    pub ports: Vec<String>,
}

impl Cluster {
    /// Starts three nodes with empty data.
    ///
    /// # Errors
    /// If the directory cannot be emptied.
    pub fn start(binary: &Path, data: &Path) -> Result<Cluster, String> {
        Cluster::start_with(binary, data, &[])
    }

    /// Starts `quorate up` with more options.
    fn start_with(binary: &Path, data: &Path, options: &[&str]) -> Result<Cluster, String> {
        empty_dir(data)?;
        let address = free_address();
        let port = address.rsplit(':').next().unwrap_or_default();
        let mut command = Command::new(binary);
        command.args(["up", "--processes", "--redis-port", port, "--data"]).arg(data).args(options);
        let mut process = Process::start(&mut command, &data.with_extension("log"));
        let greeting = process.wait_for(READY);
        let addresses =
            greeting.split("Redis clients ").skip(1).filter_map(|rest| rest.split_whitespace().next());
        let ports = addresses.filter_map(|address| Some(address.rsplit(':').next()?.to_owned())).collect();
        Ok(Cluster { _process: process, ports })
    }
}
