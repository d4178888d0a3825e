//! The list of metrics, from which alerts and dashboards are generated.
//! `UPDATE=1 cargo test -p quorate-api metrics` rewrites it.

use super::serve_with;
use crate::outside::http_get;
use quorate_api::{ServerOptions, start_sagas};
use quorate_driver::Quorate;
use quorate_management::METRICS;
use std::path::Path;

#[tokio::test]
async fn the_list_of_metrics_is_complete() {
    let node =
        Quorate::open_with(None, quorate_node::declaration::Declarations::default()).unwrap();
    let sagas = Some(start_sagas(node.handle(), Vec::new(), None).unwrap());
    let front =
        serve_with(node.handle().clone(), ServerOptions { sagas, ..ServerOptions::default() })
            .await;
    let (_, page) = http_get(front.address, "/metrics").await;
    let lines = page.lines().filter(|line| line.starts_with('#'));
    let list: String = lines.flat_map(|line| [line, "\n"]).collect();
    if std::env::var_os("UPDATE").is_some() {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../management/src/metrics/list.txt");
        std::fs::write(path, &list).unwrap();
    } else if cfg!(target_os = "linux") {
        assert_eq!(METRICS, list, "to update the list: UPDATE=1 cargo test -p quorate-api metrics");
    }
    front.close().await;
    node.close().await;
}
