//! `cargo xtask compat redis-packages`: runs libraries that use Redis, unmodified, on a cluster.
//!
//! **Problem.** Locks, rate limiters and job queues need more of Redis than their own tests show.
//! **Idea.** Each library does its main job once, in `packages.py` or `packages.js`; some also
//! while the leader is killed. Before them, the clients of Redis Cluster in `cluster.py` and
//! `cluster.js` use a cluster that redirects them. `docs/reference/redis.md` lists the results.

pub mod jobs;

use crate::libraries::Libraries;
use crate::redis_cluster::{Kind, RedisCluster, TARGET_USAGE, Target};
use std::path::Path;
use xtask::packages;

const PYTHON: [&str; 15] = [
    "redis==8.2.1",
    "limits==5.8.0",
    "throttled-py==3.5.0",
    "walrus==0.9.8",
    "python-redis-lock==4.0.1",
    "pottery==3.0.1",
    "dramatiq==2.2.1",
    "huey==3.6.3",
    "rq==3.1.0",
    "celery==5.7.0",
    "saq==0.26.5",
    "aiocache==0.12.3",
    "flask-caching==2.5.1",
    "apscheduler==3.11.4",
    "django-redis==7.0.0",
];
/// arq requires redis-py 5, but works with the version above. pip would refuse to install both.
const ARQ: [&str; 2] = ["--no-deps", "arq==0.28.0"];
const JAVASCRIPT: [&str; 19] = [
    "ioredis@6.2.0",
    "redis@6.4.0",
    "rate-limiter-flexible@11.10.0",
    "rate-limit-redis@6.0.2",
    "redlock@4.2.0",
    "redis-semaphore@6.0.0",
    "bottleneck@2.19.5",
    "bullmq@6.9.14",
    "bull@4.16.5",
    "bee-queue@2.0.0",
    "node-resque@9.8.0",
    "rsmq@0.12.4",
    "keyv@6.3.0",
    "@keyv/redis@6.3.0",
    "connect-redis@11.0.0",
    "graphql-redis-subscriptions@2.7.0",
    "socket.io@4.8.4",
    "socket.io-client@4.8.4",
    "@socket.io/redis-adapter@8.3.0",
];
/// A client of Redis Cluster with its own rules for commands that go to all primaries.
const GLIDE: &str = "valkey-glide-sync==2.7.0";
/// The functions in `packages.py` that the short form runs, and what they need.
const SMOKE: ([&str; 3], [&str; 2]) =
    (["redis_py", "redis_py_cache", "rq"], ["redis==8.2.1", "rq==3.1.0"]);
const DIR: &str = "target/redis-packages";
const PROGRAMS: &str = "testing/interop/src/redis_packages";

const USAGE: &str = "options:
  --cluster-clients      run only the clients of Redis Cluster
  --speed                measure BullMQ beside Redis instead";

/// Starts clusters, and runs the libraries.
///
/// # Errors
/// If something could not be prepared, or a library did not do its job.
pub fn run(root: &Path, arguments: &[String]) -> Result<(), String> {
    let (target, arguments) = Target::take(arguments);
    let dir = root.join(DIR);
    let programs = root.join(PROGRAMS);
    let has_packages = match &arguments[..] {
        [] => true,
        [mode] if mode == "--cluster-clients" => false,
        [mode] if mode == "--speed" => {
            return jobs::measure(&target.binary(root)?, &dir, &programs);
        }
        _ => return Err(format!("{USAGE}\n{TARGET_USAGE}")),
    };
    let binary = target.binary(root)?;
    packages::need(&["redis-tools"])?;
    let libraries = Libraries::install(&dir, &[&PYTHON[..], &[GLIDE]].concat(), &JAVASCRIPT)?;
    Libraries::install(&dir, &ARQ, &[])?;
    let run = |name: &str, flags: &[&str]| {
        let cluster = RedisCluster::start(&binary, &dir.join(name), target.kind, flags)?;
        let [python, javascript] =
            ["py", "js"].map(|language| programs.join(name).with_extension(language));
        libraries.run(&python, &javascript, &program_arguments(&cluster)).and(cluster.check_logs())
    };
    run("cluster", &["--redis-followers", "redirect"])?;
    if has_packages { run("packages", &[]) } else { Ok(()) }
}

fn program_arguments(cluster: &RedisCluster) -> Vec<String> {
    let shards = (cluster.kind() == Kind::Sharded).then(|| "--shards".to_owned());
    cluster.ports().into_iter().chain(shards).collect()
}

/// Installs the libraries of the short form.
///
/// # Errors
/// What could not be installed.
pub fn install_smoke(root: &Path) -> Result<Libraries, String> {
    Libraries::install(&root.join(DIR), &SMOKE.1, &[])
}

/// The short form: two libraries do their jobs.
///
/// # Errors
/// If one fails.
pub fn smoke(root: &Path, libraries: &Libraries, cluster: &RedisCluster) -> Result<(), String> {
    let arguments = [program_arguments(cluster), SMOKE.0.map(str::to_owned).into()].concat();
    libraries.run_python(&root.join(PROGRAMS).join("packages.py"), &arguments)
}
