//! The figures in README.

use super::etcd_requests::{DEFAULT_TIMEOUTS, EQUAL_TIMEOUTS, ETCD, MANY_PUTS};
use super::redis_commands::{ONE_SHARD, PIPELINED_SET, PLAIN_SET, VALKEY};

use super::results::{GAP, QUORATE, Results, THROUGHPUT, readable};
use super::verdict::{Outcome, compare};

const START: &str = "<!-- figures -->\n";
const END: &str = "<!-- /figures -->";

/// Replaces the text between the two markers.
///
/// # Errors
/// If a marker is missing.
pub fn with_figures(readme: &str, results: &Results) -> Result<String, String> {
    let parts =
        readme.split_once(START).and_then(|(before, rest)| Some((before, rest.split_once(END)?.1)));
    let (before, after) =
        parts.ok_or_else(|| format!("README.md needs the lines {} and {END}", START.trim()))?;
    let figures = [replicated_sets, writes, failover, redis_commands].map(|figure| figure(results));
    let list: String = figures.into_iter().flatten().map(|figure| figure + "\n").collect();
    Ok(format!("{before}{START}\n{list}\n{END}{after}"))
}

fn replicated_sets(results: &Results) -> Option<String> {
    let rate = |section, load, server| {
        Some(readable(results.summary([section, load, server, THROUGHPUT])?.median))
    };
    Some(format!(
        "- **Redis writes, three durable nodes:** {} `SET` per second, and {} pipelined. One syncing Valkey without \
         replicas: {} and {}.",
        rate("shards", PLAIN_SET, ONE_SHARD)?,
        rate("shards", PIPELINED_SET, ONE_SHARD)?,
        rate("syncing", PLAIN_SET, VALKEY)?,
        rate("syncing", PIPELINED_SET, VALKEY)?
    ))
}

fn writes(results: &Results) -> Option<String> {
    Some(format!(
        "- **etcd writes:** {} times the throughput of etcd {} (three nodes each, sharing {} cores; 256 puts in \
         flight from Rust's `etcd-client`).",
        ratio(results, "etcd", MANY_PUTS, ETCD, THROUGHPUT)?,
        results.facts().get("etcd version")?,
        results.facts().get("cores")?,
    ))
}

fn failover(results: &Results) -> Option<String> {
    let gap =
        |load, server| Some(readable(results.summary(["failover", load, server, GAP])?.median));
    let (outcome, _) = compare(results, "failover", EQUAL_TIMEOUTS, GAP)?;
    Some(format!(
        "- **Failover:** with default timeouts, writes (`quorate bench`) resume {} ms after the leader is killed, and \
         after {} ms in etcd. With equal timeouts, it is {} ms and {} ms{}.",
        gap(DEFAULT_TIMEOUTS, QUORATE)?,
        gap(DEFAULT_TIMEOUTS, ETCD)?,
        gap(EQUAL_TIMEOUTS, QUORATE)?,
        gap(EQUAL_TIMEOUTS, ETCD)?,
        if outcome == Outcome::Unclear { ": no clear difference" } else { "" },
    ))
}

fn redis_commands(results: &Results) -> Option<String> {
    Some(format!(
        "- **Redis throughput,** against the faster of Valkey {} and Redis {} (one node each; `valkey-benchmark`). \
         With syncing: {}. Without syncing: {}.",
        results.facts().get("valkey version")?,
        results.facts().get("redis version")?,
        extremes(results, "syncing")?,
        extremes(results, "not-syncing")?,
    ))
}

/// The loads with the highest and the lowest throughput, relative to the faster peer. Unclear
/// differences count, too. Otherwise, a noisy machine would hide each loss.
fn extremes(results: &Results, section: &str) -> Option<String> {
    let relative = |load| {
        let median = |server| Some(results.summary([section, load, server, THROUGHPUT])?.median);
        let peers = results.servers(section).into_iter().filter(|server| *server != QUORATE);
        Some((median(QUORATE)? / peers.filter_map(median).reduce(f64::max)?, load))
    };
    let mut all = Vec::from_iter(results.loads(section).into_iter().filter_map(relative));
    all.sort_by(|a, b| a.0.total_cmp(&b.0));

    let describe = |&(ratio, load): &(f64, &str)| {
        let (factor, word) = if ratio < 1.0 { (1.0 / ratio, "slower") } else { (ratio, "faster") };
        let outcome = compare(results, section, load, THROUGHPUT).map(|(outcome, _)| outcome);
        let doubt = if outcome == Some(Outcome::Unclear) { "; within the noise" } else { "" };
        format!("{} times {word} ({load}{doubt})", readable(factor))
    };
    Some(format!("at best {}, at worst {}", describe(all.last()?), describe(all.first()?)))
}

/// Quorate's median divided by the peer's.
fn ratio(results: &Results, section: &str, load: &str, peer: &str, metric: &str) -> Option<String> {
    let median = |server| Some(results.summary([section, load, server, metric])?.median);
    Some(readable(median(QUORATE)? / median(peer)?))
}

#[cfg(test)]
mod tests {
    use super::super::redis_commands::VALKEY;
    use super::{ETCD, MANY_PUTS, QUORATE, Results, THROUGHPUT, extremes, with_figures};

    #[test]
    fn the_worst_loss_is_named() {
        let mut results = Results::default();
        for (load, own) in [("a", 5.0), ("b", 2.0), ("c", 30.0), ("d", 8.0), ("e", 20.0)] {
            results.add(["syncing", load, QUORATE, THROUGHPUT], own);
            results.add(["syncing", load, VALKEY, THROUGHPUT], 10.0);
        }
        let expected = "at best 3.0 times faster (c), at worst 5.0 times slower (b)";
        assert_eq!(extremes(&results, "syncing").as_deref(), Some(expected));

        // The rounds of both servers overlap now.
        results.add(["syncing", "b", QUORATE, THROUGHPUT], 2.0);
        results.add(["syncing", "b", QUORATE, THROUGHPUT], 11.0);
        let noisy = extremes(&results, "syncing").unwrap();
        assert!(noisy.ends_with("5.0 times slower (b; within the noise)"), "{noisy}");
    }

    #[test]
    fn only_measured_figures_replace_the_old_ones() {
        let mut results =
            Results::new(vec![("etcd version", "3.5.1".to_owned()), ("cores", "2".to_owned())]);
        results.add(["etcd", MANY_PUTS, QUORATE, THROUGHPUT], 9.0);
        let readme =
            |figures: &str| format!("a\n<!-- figures -->\n\n{figures}\n<!-- /figures -->\nb\n");
        assert_eq!(with_figures(&readme("old"), &results), Ok(readme("")));
        results.add(["etcd", MANY_PUTS, ETCD, THROUGHPUT], 3.0);
        let written = with_figures(&readme("old"), &results).expect("it has the markers");
        assert!(
            written.contains("3.0 times the throughput of etcd 3.5.1") && !written.contains("old"),
            "{written}"
        );
        assert!(with_figures("a\n", &results).is_err());
    }
}
