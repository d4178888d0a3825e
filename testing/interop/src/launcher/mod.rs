//! Lets trials in Python use the [`Launcher`].
//!
//! `launcher.py` starts this program once for each cluster. It writes one request in JSON per line,
//! and reads one response. When the input ends, the nodes are killed.

use quorate_processes::{Cluster, Launcher, Node, free_port};
use serde_json::{Value, json};
use std::ffi::OsStr;
use std::path::Path;
use std::process::Command;

/// The argument with which this program serves requests.
pub const SERVE: &str = "--launcher";

/// A command for this Python interpreter, whose script can import `launcher`.
pub fn python(root: &Path, interpreter: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(interpreter);
    // Without `-B`, the import would leave a cache beside the source.
    command.arg("-Bu").env("PYTHONPATH", root.join("testing/interop/src/launcher"));
    command.env("INTEROP_PROGRAM", std::env::current_exe().expect("this program has a path"));
    command
}

/// Responds to requests until the input ends. A failure is a panic, after which the script raises
/// an error.
pub fn serve() {
    let mut cluster = None;
    for line in std::io::stdin().lines().map_while(Result::ok) {
        let request: Value = serde_json::from_str(&line).expect("a request is JSON");
        let response = match text(&request["do"]) {
            "free_port" => json!(free_port().expect("a free port")),
            "prepare" => {
                let cluster = cluster.insert(launcher(&request).prepare());
                json!({ "ca_file": cluster.ca_file(), "nodes": Value::from_iter(cluster.iter().map(describe)) })
            }
            _ => act(cluster.as_mut().expect("the cluster is prepared"), &request),
        };
        println!("{response}");
    }
}

fn text(value: &Value) -> &str {
    value.as_str().expect("the field is a string")
}

fn number(value: &Value) -> usize {
    value.as_u64().expect("the field is a number") as usize
}

fn launcher(request: &Value) -> Launcher {
    let flags: Vec<&str> = request["flags"].as_array().into_iter().flatten().map(text).collect();
    let mut launcher = Launcher::new(text(&request["program"]))
        .dir(text(&request["dir"]))
        .nodes(number(&request["nodes"]))
        .config(text(&request["config"]))
        .flags(&flags);
    if request["tls"] == true {
        launcher = launcher.tls();
    }
    if request["logins"] == false {
        launcher = launcher.without_logins();
    }
    launcher
}

fn act(cluster: &mut Cluster, request: &Value) -> Value {
    let at = || number(&request["at"]);
    match text(&request["do"]) {
        "start_all" => cluster.start_all(),
        "spawn" => cluster[at()].spawn(),
        "kill" => cluster[at()].kill(),
        "add" => return describe(cluster.add()),
        "pid" => return json!(cluster[at()].pid()),
        "has_exited" => return json!(cluster[at()].has_exited()),
        other => panic!("unknown request {other:?}"),
    }
    Value::Null
}

fn describe(node: &Node) -> Value {
    json!({
        "name": node.name,
        "data": node.data,
        "members": node.members,
        "endpoint": node.addresses.client,
        "peer": node.addresses.peer,
        "redis_port": node.addresses.redis_socket().port(),
    })
}
