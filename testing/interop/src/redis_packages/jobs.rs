//! `cargo xtask compat redis-packages --speed`: measures BullMQ on one durable node, beside Redis
//! with `appendfsync always`.

use crate::libraries::Libraries;
use crate::performance::{Durability, RedisServers, median};
use std::path::Path;
use xtask::packages;

/// How often each server is measured, in turn.
const ROUNDS: usize = 3;
const TITLES: [&str; 2] = ["Redis, `appendfsync always`", "Quorate, one node"];
pub const PACKAGES: [&str; 2] = ["bullmq@6.9.14", "ioredis@6.2.0"];

/// Prints a Markdown table.
///
/// # Errors
/// If something could not be prepared or measured.
pub fn measure(binary: &Path, dir: &Path, programs: &Path) -> Result<(), String> {
    packages::need(&["redis-server"])?;
    let libraries = Libraries::install(dir, &[], &PACKAGES)?;
    let mut results = [(); 2].map(|()| [Vec::new(), Vec::new()]);
    for _ in 0..ROUNDS {
        for (is_redis, results) in [true, false].into_iter().zip(&mut results) {
            let server = if is_redis {
                RedisServers::peer(
                    Path::new("redis-server"),
                    Durability::Disk,
                    &dir.join("server"),
                )?
            } else {
                RedisServers::quorate(binary, Durability::Disk, &dir.join("server"))?
            };
            let printed = libraries
                .node(&programs.join("jobs.js"), &[server.addresses()[0].port().to_string()])?;
            let numbers =
                printed.split_whitespace().map(str::parse::<f64>).collect::<Result<Vec<_>, _>>();
            let numbers = numbers.ok().filter(|numbers| numbers.len() == results.len());
            let numbers =
                numbers.ok_or_else(|| format!("unexpected output of BullMQ: {printed}"))?;
            results.iter_mut().zip(numbers).for_each(|(results, number)| results.push(number));
        }
    }
    println!("| | one job alone, from add to done | 5,000 jobs together |\n|---|---:|---:|");
    for (title, [alone_ms, per_second]) in TITLES.into_iter().zip(results) {
        println!("| {title} | {:.2} ms | {:.0} jobs/s |", median(&alone_ms), median(&per_second));
    }
    Ok(())
}
