//! The plan as text and as JSON, compared with golden files.
//! `UPDATE=1 cargo test -p quorate-node --test all plan` rewrites them.

use quorate_node::declaration::{Declarations, Level};
use quorate_node::plan::Plan;
use std::path::Path;

const DECLARED: &str = r#"
[[keyspace]]
name = "orders"
level = "linearizable"

[[keyspace]]
name = "catalog"
level = "sequential"

[[keyspace]]
name = "players"
level = "sequential"
data = "redis"
select = 1
max_staleness = '500ms'

[[keyspace]]
name = "visits"
level = "linearizable"
data = "redis"
durability = "memory"
select = 2

[[keyspace]]
name = "scores"
level = "linearizable"
data = "redis"
select = 6
shards = 128

[[keyspace]]
name = "carts"
level = "causal"
data = "redis"
select = 3

[[keyspace]]
name = "feed"
level = "eventual"
data = "redis"
select = 4
reads = 2

[[keyspace]]
name = "tallies"
level = "eventual"
data = "redis"
select = 5
reads = 2
replicas = 3
"#;

fn check(name: &str, text: &str) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden").join(name);
    if std::env::var_os("UPDATE").is_some() {
        std::fs::write(&path, text).expect("the golden directory can be written");
    }
    assert_eq!(std::fs::read_to_string(&path).unwrap_or_default(), text, "{}", path.display());
}

#[test]
fn for_people() {
    let plan = Plan::of(&Declarations::parse(DECLARED).unwrap().with_redis().unwrap());
    check("plan.txt", &plan.to_table());
}

#[test]
fn for_programs() {
    let plan = Plan::of(&Declarations::parse(DECLARED).unwrap().with_redis().unwrap());
    check("plan.json", &(plan.to_json() + "\n"));
}

#[test]
fn lines_fit_into_80_columns() {
    let data = ["keys\"\n", "redis\"\nselect = 15\n"];
    let options = [
        "",
        "max_staleness = '60000ms'",
        "durability = \"memory\"",
        "writes = 1",
        "writes = 3",
        "reads = 3",
    ];
    for (level, data, option) in Level::ALL
        .iter()
        .flat_map(|level| data.iter().flat_map(move |data| options.map(|o| (level, data, o))))
    {
        let text = format!(
            "[[keyspace]]\nname = \"customer-sessions\"\nlevel = \"{level}\"\ndata = \"{data}{option}\n"
        );
        let Ok(declared) = Declarations::parse(&text) else { continue };
        let table = Plan::of(&declared).to_table();
        let widest = table.lines().max_by_key(|line| line.chars().count()).unwrap();
        assert!(widest.chars().count() <= 80, "{widest}");
    }
}
