//! Does the work of a kubelet, of DNS and of a storage class, for the pods that the API server
//! stores.
//!
//! It runs their containers, and reports readiness and exits. It ignores resources, placement and
//! liveness probes.

use super::container::{Container, Image, USER, volume};
use super::{NAMESPACE, NETWORKS, items, strings, text};
use crate::cluster::empty_dir;
use crate::etcd_programs::kubernetes::TOKEN;
use crate::network;
use crate::process::output;
use base64::prelude::{BASE64_STANDARD, Engine as _};
use quorate_processes::Process;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt as _, chown};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::Duration;

const POLL: Duration = Duration::from_millis(700);

/// Runs pods in the namespace of the test.
pub struct Kubelet {
    /// The URL of the API server.
    pub server: String,
    pub image: Image,
    /// For logs, volumes and mounted files.
    pub dir: PathBuf,
}

/// The progress of a pod.
#[derive(Default)]
struct Run {
    process: Option<Process>,
    /// How many of its containers have succeeded.
    succeeded: usize,
    has_failed: bool,
}

impl Kubelet {
    /// Works until `stop` is closed. A step that fails is repeated, because objects can change at
    /// any time.
    pub fn work(&self, stop: &Receiver<()>) {
        let mut runs = BTreeMap::new();
        while stop.recv_timeout(POLL) == Err(RecvTimeoutError::Timeout) {
            if let Err(error) = self.step(&mut runs) {
                println!("  kubelet: {error}");
            }
        }
    }

    /// Runs `quorate` with the arguments in `line` beside the container of a pod, like
    /// `kubectl exec`.
    ///
    /// # Errors
    /// The output of the command, if it fails.
    pub fn exec(&self, pod: &str, line: &str) -> Result<String, String> {
        let pod = self.get(&format!("pods/{pod}"))?;
        let container =
            self.container(&pod, &pod["spec"]["containers"][0], &self.dir.join("exec"))?;
        output(&mut self.image.command(&container, &line.split(' ').collect::<Vec<_>>()))
    }

    /// The directory of a claim's volume.
    ///
    /// # Errors
    /// If there is no such claim.
    pub fn volume(&self, claim: &str) -> Result<PathBuf, String> {
        let path = format!("persistentvolumeclaims/{claim}");
        let claim = self.get(&path)?;
        // Like most storage classes, this one creates a volume when a pod needs it.
        if claim["status"]["phase"] != "Bound" {
            self.report(&path, &claim, &json!({ "phase": "Bound" }))?;
        }
        volume(self.dir.join("volumes").join(text(&claim["metadata"]["uid"])))
    }

    /// A value of a Secret.
    ///
    /// # Errors
    /// If there is none.
    pub fn secret(&self, name: &str, key: &str) -> Result<String, String> {
        let secret = self.get(&format!("secrets/{name}"))?;
        let value =
            secret["data"][key].as_str().and_then(|value| BASE64_STANDARD.decode(value).ok());
        value
            .and_then(|value| String::from_utf8(value).ok())
            .ok_or(format!("{name} has no key {key}"))
    }

    fn step(&self, runs: &mut BTreeMap<String, Run>) -> Result<(), String> {
        let pods = self.get("pods")?;
        let pods = items(&pods["items"]);
        runs.retain(|uid, run| {
            let exists = pods.iter().any(|pod| pod["metadata"]["uid"] == **uid);
            if let Some(process) = run.process.take_if(|process| !exists && !process.has_exited()) {
                process.terminate();
            }
            exists
        });
        self.image.set_hosts(&hosts(items(&self.get("services")?["items"]), pods))?;
        let mut outcome = Ok(());
        for pod in pods {
            let run = runs.entry(text(&pod["metadata"]["uid"]).to_owned()).or_default();
            outcome = outcome.and(self.advance(pod, run));
        }
        outcome
    }

    fn advance(&self, pod: &Value, run: &mut Run) -> Result<(), String> {
        let spec = &pod["spec"];
        let name = text(&pod["metadata"]["name"]);
        if let Some(mut process) = run.process.take() {
            if !process.has_exited() {
                run.process = Some(process);
            } else if spec["restartPolicy"] == "Never" {
                run.has_failed = !process.wait().success();
                run.succeeded += usize::from(!run.has_failed);
            }
        }
        let current = items(&spec["initContainers"])
            .iter()
            .chain(items(&spec["containers"]))
            .nth(run.succeeded);
        let (phase, is_ready) = match current {
            _ if run.has_failed => ("Failed", false),
            None => ("Succeeded", false),
            Some(current) if run.process.is_some() => ("Running", is_ready(pod, current)),
            Some(current) => {
                let container = self.container(pod, current, &self.dir.join("pods").join(name))?;
                let expand = |argument: &str| {
                    let replace = |text: String, (name, value): (_, &String)| {
                        text.replace(&format!("$({name})"), value)
                    };
                    container.environment.iter().fold(argument.to_owned(), replace)
                };
                let arguments: Vec<String> =
                    strings(&current["args"]).into_iter().map(expand).collect();
                let log = self.dir.join(format!("{name}.log"));
                run.process =
                    Some(Process::start(&mut self.image.command(&container, &arguments), &log));
                ("Running", false)
            }
        };
        if pod["status"]["phase"] == phase && was_ready(pod) == is_ready {
            return Ok(());
        }
        let ready = json!({ "type": "Ready", "status": if is_ready { "True" } else { "False" } });
        self.report(&format!("pods/{name}"), pod, &json!({ "phase": phase, "conditions": [ready] }))
    }

    /// Creates the mounted files in `dir`.
    fn container(&self, pod: &Value, spec: &Value, dir: &Path) -> Result<Container, String> {
        let mut container = Container { network: network_of(pod), ..Container::default() };
        for variable in items(&spec["env"]) {
            let secret = &variable["valueFrom"]["secretKeyRef"];
            let optional = &variable["valueFrom"]["configMapKeyRef"];
            let field = &variable["valueFrom"]["fieldRef"];
            let value = match text(&field["fieldPath"]).split('\'').collect::<Vec<_>>()[..] {
                ["metadata.name"] => text(&pod["metadata"]["name"]).to_owned(),
                ["metadata.labels[", label, "]"] => {
                    text(&pod["metadata"]["labels"][label]).to_owned()
                }
                _ if optional["optional"] == true => {
                    let map = self
                        .get(&format!("configmaps/{}", text(&optional["name"])))
                        .unwrap_or_default();
                    let Some(value) = map["data"][text(&optional["key"])].as_str() else {
                        continue;
                    };
                    value.to_owned()
                }
                _ if secret.is_object() => {
                    self.secret(text(&secret["name"]), text(&secret["key"]))?
                }
                _ => {
                    variable["value"].as_str().ok_or(format!("unsupported: {variable}"))?.to_owned()
                }
            };
            container.environment.insert(text(&variable["name"]).to_owned(), value);
        }
        for mount in items(&spec["volumeMounts"]) {
            let found = items(&pod["spec"]["volumes"])
                .iter()
                .find(|volume| volume["name"] == mount["name"]);
            let source =
                self.mount(found.ok_or("a volume is missing")?, dir.join(text(&mount["name"])))?;
            container.mounts.push((source, text(&mount["mountPath"]).to_owned()));
        }
        Ok(container)
    }

    fn mount(&self, spec: &Value, dir: PathBuf) -> Result<PathBuf, String> {
        if let Some(claim) = spec["persistentVolumeClaim"]["claimName"].as_str() {
            return self.volume(claim);
        }
        empty_dir(&dir)?;
        if spec["emptyDir"].is_object() {
            return volume(dir);
        }
        let mode =
            spec["projected"]["defaultMode"].as_u64().or(spec["secret"]["defaultMode"].as_u64());
        let mode =
            mode.and_then(|mode| u32::try_from(mode).ok()).ok_or(format!("unsupported: {spec}"))?;
        let write = |name: &str, content: &str| {
            let path = dir.join(name);
            let written = fs::write(&path, content).and_then(|()| chown(&path, None, Some(USER)));
            let written =
                written.and_then(|()| fs::set_permissions(&path, Permissions::from_mode(mode)));
            written.map_err(|source| format!("cannot write {}: {source}", path.display()))
        };
        for source in items(&spec["projected"]["sources"]).iter().chain([spec]) {
            let secret = &source["secret"];
            let name = secret["name"].as_str().unwrap_or(text(&secret["secretName"]));
            for item in items(&secret["items"]) {
                write(text(&item["path"]), &self.secret(name, text(&item["key"]))?)?;
            }
            if let Some(name) = source["configMap"]["name"].as_str() {
                let map = self.get(&format!("configmaps/{name}"))?;
                let mut files = map["data"].as_object().into_iter().flatten();
                files.try_for_each(|(name, content)| write(name, text(content)))?;
            }
        }
        Ok(dir)
    }

    fn get(&self, path: &str) -> Result<Value, String> {
        serde_json::from_str(&output(&mut self.request(path))?)
            .map_err(|error| format!("{path}: {error}"))
    }

    /// Changes the status of an object, unless it was replaced.
    fn report(&self, path: &str, object: &Value, status: &Value) -> Result<(), String> {
        let patch = json!({ "metadata": { "uid": object["metadata"]["uid"] }, "status": status });
        let mut request = self.request(&format!("{path}/status"));
        request.args([
            "-XPATCH",
            "-HContent-Type: application/merge-patch+json",
            "-d",
            &patch.to_string(),
        ]);
        output(&mut request).map(drop)
    }

    /// `kubectl` would need much more CPU time.
    fn request(&self, path: &str) -> Command {
        let mut curl = curl(&format!("{}/api/v1/namespaces/{NAMESPACE}/{path}", self.server));
        curl.args(["--insecure", "--oauth2-bearer", TOKEN]);
        curl
    }
}

fn curl(url: &str) -> Command {
    let mut curl = Command::new("curl");
    curl.args(["--silent", "--show-error", "--fail", "--noproxy", "*", url]);
    curl
}

/// Each node has its own network namespace. All other pods share the last one.
fn network_of(pod: &Value) -> usize {
    text(&pod["metadata"]["labels"]["apps.kubernetes.io/pod-index"]).parse().unwrap_or(NETWORKS - 1)
}

/// Runs the readiness probe, if there is one.
fn is_ready(pod: &Value, container: &Value) -> bool {
    let probe = &container["readinessProbe"]["httpGet"];
    let port = items(&container["ports"]).iter().find(|port| port["name"] == probe["port"]);
    port.is_none_or(|port| {
        let host = network::address(network_of(pod));
        let port = &port["containerPort"];
        output(curl(&format!("http://{host}:{port}{}", text(&probe["path"]))).arg("-m2")).is_ok()
    })
}

fn was_ready(pod: &Value) -> bool {
    items(&pod["status"]["conditions"])
        .iter()
        .any(|condition| condition["type"] == "Ready" && condition["status"] == "True")
}

/// The DNS names of the pods that each Service selects.
fn hosts(services: &[Value], pods: &[Value]) -> Vec<(usize, String)> {
    let mut hosts = Vec::new();
    for service in services {
        let spec = &service["spec"];
        let name = text(&service["metadata"]["name"]);
        let domain = format!("{name}.{NAMESPACE}.svc.cluster.local");
        for pod in
            pods.iter().filter(|pod| was_ready(pod) || spec["publishNotReadyAddresses"] == true)
        {
            let mut selector = spec["selector"].as_object().into_iter().flatten();
            if selector.all(|(label, value)| pod["metadata"]["labels"][label] == *value) {
                let own = format!("{}.{domain}", text(&pod["spec"]["hostname"]));
                hosts.push((
                    network_of(pod),
                    if pod["spec"]["subdomain"] == name { own } else { domain.clone() },
                ));
            }
        }
    }
    hosts
}
