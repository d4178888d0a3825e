//! `quorate demo orders` compares every order with the books of the services, and fails if one is
//! half done.

use crate::harness::process::{run, take_turn};
use serde_json::Value;

#[test]
#[ignore = "slow"]
fn no_order_is_half_done_although_services_and_a_node_fail() {
    let _turn = take_turn();
    let mut arguments =
        vec!["demo", "orders", "--per-minute", "1200", "--duration", "6s", "--json"];
    // The services use a real database, if there is one.
    let database = quorate_processes::postgres_database();
    arguments.extend(database.iter().flat_map(|url| ["--postgres", url.as_str()]));
    let output = run(&arguments);
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let result: Value = serde_json::from_slice(&output.stdout).unwrap();
    let count = |name: &str| result[name].as_u64().unwrap();
    assert!(count("confirmed") > 0 && count("undone") > 0, "{result}");
    assert!(count("repaired") > 0, "{result}");
    assert_eq!(count("orders"), count("confirmed") + count("undone"));
}
