//! The JSON interface, as a shell uses it.

use crate::harness::cluster::{Cluster, NODES, steady};
use serde_json::{Value, json};
use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Stdio};

/// How long curl may take for a call, in seconds.
const TIMEOUT: &str = "60";

fn curl(endpoint: &str, path: &str, body: &Value) -> Command {
    let mut command = Command::new("curl");
    command.args([
        "--silent",
        "--show-error",
        "--no-buffer",
        "--max-time",
        TIMEOUT,
        "--user",
        "root:pw",
    ]);
    command.args(["--data", &body.to_string(), &format!("http://{endpoint}/v3/{path}")]);
    command.stdin(Stdio::null()).stdout(Stdio::piped());
    command
}

fn post(endpoint: &str, path: &str, body: &Value) -> Value {
    let output = curl(endpoint, path, body).output().unwrap();
    assert!(output.status.success(), "curl calls {path}");
    serde_json::from_slice(&output.stdout).unwrap()
}

/// A call whose response is not awaited.
struct OpenCall(Child, BufReader<std::process::ChildStdout>);

impl OpenCall {
    fn start(endpoint: &str, path: &str, body: &Value) -> Self {
        let mut child = curl(endpoint, path, body).spawn().unwrap();
        let lines = BufReader::new(child.stdout.take().unwrap());
        OpenCall(child, lines)
    }

    fn line(&mut self) -> Value {
        let mut line = String::new();
        self.1.read_line(&mut line).unwrap();
        serde_json::from_str(&line).unwrap_or_else(|_| panic!("no JSON: {line:?}"))
    }
}

impl Drop for OpenCall {
    fn drop(&mut self) {
        // Killing fails only for a process that has ended by itself.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[test]
fn a_shell_speaks_json() {
    if Command::new("curl").arg("--version").output().is_err() {
        quorate_processes::skip("curl is not installed");
        return;
    }
    let cluster = Cluster::start(&steady());
    let [first, second, third]: [&str; NODES] = std::array::from_fn(|at| cluster.endpoint(at));
    keys(first, second);
    locks(first, second, third);
}

fn keys(first: &str, second: &str) {
    let mut watch =
        OpenCall::start(second, "watch", &json!({ "create_request": { "key": "Zm9v" } }));
    assert_eq!(watch.line()["result"]["created"], true);
    let put = post(first, "kv/put", &json!({ "key": "Zm9v", "value": "YmFy" }));
    let revision = put["header"]["revision"].clone();
    let event = watch.line()["result"]["events"][0]["kv"].clone();
    assert_eq!((&event["value"], &event["mod_revision"]), (&json!("YmFy"), &revision));
    let found = post(second, "kv/range", &json!({ "key": "Zm9v" }));
    assert_eq!((&found["count"], &found["kvs"][0]), (&json!("1"), &event));
    let swap = json!({
        "compare": [{ "target": "MOD", "key": "Zm9v", "mod_revision": revision }],
        "success": [{ "request_delete_range": { "key": "Zm9v" } }],
        "failure": [{ "request_range": { "key": "Zm9v" } }],
    });
    let done = post(second, "kv/txn", &swap);
    assert_eq!(
        (&done["succeeded"], &done["responses"][0]["response_delete_range"]["deleted"]),
        (&json!(true), &json!("1"))
    );
    assert_eq!(watch.line()["result"]["events"][0]["type"], "DELETE");
    assert!(post(first, "kv/txn", &swap).get("succeeded").is_none());
    let refused = post(first, "kv/put", &json!({}));
    assert_eq!(
        (&refused["code"], &refused["message"]),
        (&json!(3), &json!("etcdserver: key is not provided"))
    );
}

fn locks(first: &str, second: &str, third: &str) {
    let [held, waits] = [first, second]
        .map(|endpoint| post(endpoint, "lease/grant", &json!({ "TTL": 600 }))["ID"].clone());
    let lock = |lease: &Value| json!({ "name": "bA==", "lease": lease });
    let key = post(first, "lock/lock", &lock(&held))["key"].clone();
    let mut waiting = OpenCall::start(second, "lock/lock", &lock(&waits));
    let line = json!({ "key": "bC8=", "range_end": "bDA=", "count_only": true });
    while post(third, "kv/range", &line)["count"] != "2" {
        std::thread::sleep(std::time::Duration::from_millis(20));
    }
    post(third, "lock/unlock", &json!({ "key": key }));
    let next = waiting.line()["key"].clone();
    assert!(next.is_string() && next != key, "{next}");
    post(first, "lease/revoke", &json!({ "ID": waits }));
    assert!(post(third, "kv/range", &line).get("count").is_none());
}
