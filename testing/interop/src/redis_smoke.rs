//! `cargo xtask compat redis-smoke`: the short forms of `redis-diff`, `redis-suite` and
//! `redis-packages`.
//!
//! Starting a cluster takes longer than they do, so they share one of each kind.

use crate::redis_cluster::{Endpoint, Kind, RedisCluster, Target};
use crate::redis_diff::{self, Options, start_redis};
use crate::redis_packages;
use crate::redis_suite::own_tests::{self, SMOKE_UNITS};
use quorate_processes::skip;
use std::path::Path;
use std::time::Instant;

/// Runs the three on each kind of keyspace.
///
/// # Errors
/// The first one that fails.
pub fn run(root: &Path, arguments: &[String]) -> Result<(), String> {
    let (target, others) = Target::take(arguments);
    if !others.is_empty() {
        return Err("options: --binary FILE   test this binary (a new build)".to_owned());
    }
    let binary = target.binary(root)?;
    let redis = start_redis()?;
    let libraries = redis_packages::install_smoke(root);
    let libraries =
        libraries.map_err(|error| skip(format!("the libraries cannot be installed: {error}"))).ok();
    let source = own_tests::fetch(root)
        .map_err(|error| skip(format!("Valkey's tests are missing: {error}")))
        .ok();
    for kind in [Kind::OneShard, Kind::Sharded] {
        let begun = Instant::now();
        let cluster = RedisCluster::start(&binary, &root.join("target/redis-smoke"), kind, &[])?;
        libraries
            .iter()
            .try_for_each(|libraries| redis_packages::smoke(root, libraries, &cluster))?;
        let endpoint = Endpoint::Started(cluster);
        source
            .iter()
            .try_for_each(|source| own_tests::run(source, &SMOKE_UNITS, &[], &endpoint))?;
        redis_diff::check(&redis, &endpoint, None, &Options::SMOKE)?;
        println!("{kind:?}: passed in {:.0?}", begun.elapsed());
    }
    Ok(())
}
