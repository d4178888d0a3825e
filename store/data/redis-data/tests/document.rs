//! The compatibility page lists exactly the supported commands.

use quorate_redis_data::{Group, commands};
use std::collections::BTreeSet;

#[test]
fn the_page_lists_the_table() {
    let page = include_str!("../../../../docs/reference/redis.md");
    let families = [
        ("strings", Group::String),
        ("keys", Group::Generic),
        ("hashes", Group::Hash),
        ("lists", Group::List),
        ("sets", Group::Set),
        ("sorted sets", Group::SortedSet),
        ("streams", Group::Stream),
        ("leaderboards", Group::Leaderboard),
        ("databases", Group::Server),
        ("scripts", Group::Script),
        ("bits of strings", Group::Bitmap),
        ("HyperLogLog", Group::HyperLogLog),
        ("positions", Group::Geo),
        ("rate limiters", Group::Limiter),
        ("cached values", Group::Cache),
    ];
    for (title, group) in families {
        let row =
            page.lines().find_map(|line| line.strip_prefix(&format!("| {title} | "))).unwrap();
        let listed: BTreeSet<&str> = row.trim_end_matches(" |").split(' ').collect();
        let known = commands().iter().filter(|spec| spec.group == group).map(|spec| spec.name);
        assert_eq!(listed, known.collect(), "{title}");
    }
    assert_eq!(commands().len(), 218);
}
