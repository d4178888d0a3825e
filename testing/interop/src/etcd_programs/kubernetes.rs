//! Kubernetes without kubelets: the API server, controllers, the scheduler, and one node that runs
//! nothing.

use super::stage::{Stage, check, retry, write};
use crate::process::output;
use quorate_processes::{Process, free_address};
use rcgen::KeyPair;
use std::fs;
use std::iter;
use std::path::Path;
use std::process::Command;

const OBJECTS: &str = include_str!("objects.yaml");
const OBJECTS_LEN: usize = 7;
/// The current release, in conda-forge.
pub const PACKAGE: &str = "kubernetes=1.34.3";
/// The only token that the API server accepts.
pub const TOKEN: &str = "token";
/// Objects for a list of several pages.
const MANY: usize = 300;
const PAGE: usize = 50;
/// How often an object changes while `kubectl` watches it, before and after each crash.
const CHANGES: usize = 10;

/// The configuration of `kubectl`.
pub struct Client<'a> {
    programs: &'a Path,
    pub config: String,
}

impl Client<'_> {
    /// Runs `kubectl` with the arguments in `line`.
    pub fn run(&self, line: &str) -> Result<String, String> {
        output(self.command().args(line.split(' ')))
    }

    fn command(&self) -> Command {
        let mut command = Command::new(self.programs.join("kubectl"));
        command.args(["--kubeconfig", &self.config]);
        command
    }

    /// Fails unless the output has this number of lines.
    fn count(&self, line: &str, expected: usize) -> Result<(), String> {
        let count = self.run(line)?.lines().count();
        if count == expected {
            Ok(())
        } else {
            Err(format!("{count} lines instead of {expected}: {line}"))
        }
    }
}

pub fn run(stage: &mut Stage<'_>, programs: &Path) -> Result<(), String> {
    let (client, _api) = start_api(stage, programs)?;
    let objects = write(&stage.dir.join("objects.yaml"), OBJECTS)?;
    check("objects of seven kinds are created", || client.run(&format!("apply -f {objects}")))?;
    client.count(&format!("get -o name -f {objects}"), OBJECTS_LEN)?;
    let _scheduler = start_component(stage, &client, "kube-scheduler", "scheduler", "");
    let first = start_controllers(stage, &client, "first");
    check("the deployment gets its pods, and the scheduler gives them a node", || {
        pods_on_node(&client, 3)
    })?;

    let mut watch = client.command();
    watch.args(
        "get configmap counter -n shop --watch -o jsonpath={.data.count}{\"\\n\"}".split(' '),
    );
    let _watch = stage.start("watch", &mut watch);
    wait_for_changes(stage, 0)?;
    count_up(stage, &client, 0)?;

    let leader =
        "get lease kube-controller-manager -n kube-system -o jsonpath={.spec.holderIdentity}";
    let before = client.run(leader)?;
    let _second = start_controllers(stage, &client, "second");
    drop(first);
    check("other controllers take over when the first are killed", || {
        match client.run(leader)? {
            same if same == before => Err(format!("{same} still leads")),
            _ => Ok(()),
        }
    })?;

    let many = write(&stage.dir.join("many.yaml"), &many())?;
    check("300 objects are created", || client.run(&format!("apply -f {many}")))?;
    let list = format!("get configmap -n many -l many --chunk-size {PAGE} -o name");
    check("they are listed in pages", || client.count(&list, MANY))?;

    stage.kill_leader()?;
    count_up(stage, &client, CHANGES)?;
    check("the deployment grows", || {
        client
            .run("scale deployment web -n shop --replicas 6")
            .and_then(|_| pods_on_node(&client, 6))
    })?;
    stage.restart()?;
    count_up(stage, &client, 2 * CHANGES)?;
    check("old revisions are compacted", || stage.is_compacted())?;
    check("all objects are there", || client.count(&list, MANY))?;
    check("a namespace is deleted with everything in it", || {
        client.run("delete namespace many --timeout 100s")
    })?;
    Ok(())
}

/// Starts an API server that accepts one token, and waits until it is ready.
pub fn start_api<'a>(
    stage: &Stage<'_>,
    programs: &'a Path,
) -> Result<(Client<'a>, Process), String> {
    let address = free_address();
    let file = |name: &str, text: &str| write(&stage.dir.join(name), text);
    let key = KeyPair::generate().map_err(|source| format!("cannot create a key: {source}"))?;
    let private = file("key.pem", &key.serialize_pem())?;
    let public = file("public.pem", &key.public_key_pem())?;
    let tokens = file("tokens", &format!("{TOKEN},admin,admin,system:masters\n"))?;
    let config = format!(
        "{{apiVersion: v1, kind: Config, current-context: c, contexts: [{{name: c, context: {{cluster: c, user: u}}}}], \
         users: [{{name: u, user: {{token: {TOKEN}}}}}], \
         clusters: [{{name: c, cluster: {{server: 'https://{address}', insecure-skip-tls-verify: true}}}}]}}"
    );
    let client = Client { programs, config: file("kubeconfig", &config)? };
    let mut command = Command::new(programs.join("kube-apiserver"));
    command.arg(format!("--etcd-servers={}", stage.urls().join(",")));
    command.arg("--etcd-compaction-interval=15s");
    command.arg(format!("--secure-port={}", port(&address))).arg("--bind-address=127.0.0.1");
    // Only published; a loopback address is refused.
    command.args(["--advertise-address=192.0.2.1", "--service-cluster-ip-range=10.0.0.0/24"]);
    command.arg("--cert-dir").arg(stage.dir.join("api"));
    command.args(["--authorization-mode=RBAC", "--token-auth-file", &tokens]);
    command.args([
        "--service-account-issuer=https://example.com",
        "--service-account-signing-key-file",
        &private,
    ]);
    command.args(["--service-account-key-file", &public]);
    let api = stage.start("kube-apiserver", &mut command);
    check("the API server gets ready", || client.run("get --raw /readyz"))?;
    Ok((client, api))
}

fn start_controllers(stage: &Stage<'_>, client: &Client<'_>, name: &str) -> Process {
    // Nobody renews the node's heartbeat.
    let more = "--node-monitor-grace-period=1h --leader-elect-lease-duration=6s \
        --leader-elect-renew-deadline=4s --leader-elect-retry-period=1s";
    start_component(stage, client, "kube-controller-manager", name, more)
}

/// Starts a program that elects a leader through the API server.
pub fn start_component(
    stage: &Stage<'_>,
    client: &Client<'_>,
    program: &str,
    name: &str,
    more: &str,
) -> Process {
    let mut command = Command::new(client.programs.join(program));
    command.args(["--kubeconfig", &client.config, "--bind-address=127.0.0.1"]);
    command.arg(format!("--secure-port={}", port(&free_address())));
    command.arg("--cert-dir").arg(stage.dir.join(name)).args(more.split_whitespace());
    stage.start(&format!("{program}-{name}"), &mut command)
}

fn port(address: &str) -> &str {
    address.rsplit(':').next().unwrap_or_default()
}

fn pods_on_node(client: &Client<'_>, expected: usize) -> Result<(), String> {
    client
        .count("get pods -n shop -l app=web --field-selector spec.nodeName=fake -o name", expected)
}

/// Changes an object several times.
fn count_up(stage: &Stage<'_>, client: &Client<'_>, from: usize) -> Result<(), String> {
    check("a watch sees ten changes once and in order", || {
        for count in from + 1..=from + CHANGES {
            let patch =
                format!(r#"patch configmap counter -n shop -p {{"data":{{"count":"{count}"}}}}"#);
            retry(|| client.run(&patch))?;
        }
        wait_for_changes(stage, from + CHANGES)
    })
}

/// Waits until the watch has seen all changes since the beginning.
fn wait_for_changes(stage: &Stage<'_>, last: usize) -> Result<(), String> {
    let expected: String = (0..=last).map(|count| format!("{count}\n")).collect();
    retry(|| match fs::read_to_string(stage.dir.join("watch.log")) {
        Ok(seen) if seen == expected => Ok(()),
        seen => Err(format!("the watch has seen {seen:?}")),
    })
}

/// A namespace with many objects.
fn many() -> String {
    let object = |at| {
        format!(
            "---\napiVersion: v1\nkind: ConfigMap\nmetadata: {{name: many-{at}, namespace: many, labels: {{many: \"\"}}}}\n"
        )
    };
    let namespace = "apiVersion: v1\nkind: Namespace\nmetadata: {name: many}\n".to_owned();
    iter::once(namespace).chain((0..MANY).map(object)).collect()
}
