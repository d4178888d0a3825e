//! `cargo xtask compat chart`: tests the Helm chart and the compose file, without a container
//! engine.
//!
//! **Problem.** Valid YAML does not show that a cluster starts, grows or can be restored. **Idea.**
//! Helm works with a real API server and real controllers. A small replacement for the kubelet runs
//! the pods that they create, as processes in network namespaces. `docs/operating/kubernetes.md`
//! says what this cannot show.

mod compose;
mod container;
mod kubelet;
mod release;

use crate::etcd::{Binaries, System};
use crate::etcd_programs::kubernetes::{self, start_api, start_component};
use crate::etcd_programs::stage::{Stage, check, write};
use crate::namespaces::{self, INSIDE};
use crate::network;
use crate::process::output;
use container::Image;
use kubelet::Kubelet;
use release::Release;
use serde_json::Value;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::mpsc;
use std::thread;
use xtask::interop::EXIT_SKIPPED;
use xtask::{binary, conda, packages};

const USAGE: &str = "options:
  --binary FILE   test this binary instead of building one";
const PACKAGES: [&str; 3] = [kubernetes::PACKAGE, "kubernetes-helm=4.2.0", "docker-compose=5.5.1"];
const NAMESPACE: &str = "shop";
/// For five nodes, and for jobs.
const NETWORKS: usize = 6;
/// Others would wait for machines and for storage.
const CONTROLLERS: &str = "--leader-elect=false --controllers=statefulset,job,serviceaccount,garbagecollector,pvc-protection";

/// # Errors
/// The step that has failed. Exits with [`EXIT_SKIPPED`] if this machine does not support it.
pub fn run(root: &Path, arguments: &[String]) -> Result<(), String> {
    let quorate = match arguments {
        [first, program] if first == INSIDE => return inside(root, program.into()),
        [flag, program] if flag == "--binary" => PathBuf::from(program),
        [] => binary::build(root)?,
        _ => return Err(USAGE.to_owned()),
    };
    let is_root = output(Command::new("id").arg("-u"))? == "0\n";
    let user = (!is_root).then(|| "pods run as another user; run this as root".to_owned());
    if let Some(reason) = user.or_else(namespaces::obstacle) {
        quorate_processes::skip(reason);
        std::process::exit(EXIT_SKIPPED);
    }
    packages::need(&["curl", "prometheus", "redis-tools"])?;
    // There is no network inside.
    PACKAGES.iter().try_for_each(|package| conda::install(root, package).map(drop))?;
    match namespaces::enter("chart", &[quorate.into_os_string()])? {
        0 => Ok(()),
        code => Err(format!(
            "the run inside the namespaces ended with exit code {code}; see its output above"
        )),
    }
}

fn inside(root: &Path, quorate: PathBuf) -> Result<(), String> {
    namespaces::furnish()?;
    network::build(NETWORKS)?;
    // The API server stores its objects in Quorate, too.
    let binaries = Binaries { etcd: PathBuf::new(), quorate };
    let stage = Stage::set(System::Quorate, &binaries, root.join("target/chart"))?;
    let image = Image::build(&binaries.quorate, stage.dir.join("image"))?;
    test(root, &stage, &image).map_err(|error| format!("{error}\n{}", stage.complaints()))
}

fn test(root: &Path, stage: &Stage<'_>, image: &Image) -> Result<(), String> {
    let [programs, helm, compose] = PACKAGES.map(|package| conda::install(root, package));
    let programs = programs?;
    let helm = helm?.join("helm");
    let chart = root.join("packaging/helm/quorate");
    compose::run(
        stage,
        image,
        &compose?.join("docker-compose"),
        &root.join("packaging/compose.yaml"),
    )?;
    lint(stage, &helm, &chart)?;

    let (client, _api) = start_api(stage, &programs)?;
    let _controllers =
        start_component(stage, &client, "kube-controller-manager", "all", CONTROLLERS);
    client.run(&format!("create namespace {NAMESPACE}"))?;
    client.run(&format!(
        "label namespace {NAMESPACE} pod-security.kubernetes.io/enforce=restricted"
    ))?;
    check("the controllers run", || {
        client.run(&format!("get serviceaccount default -n {NAMESPACE}"))
    })?;
    let server = client.run("config view -o jsonpath={.clusters[0].cluster.server}")?;
    let kubelet = &Kubelet { server, image: image.clone(), dir: stage.dir.clone() };
    thread::scope(|scope| {
        let (_running, stop) = mpsc::channel();
        scope.spawn(move || kubelet.work(&stop));
        Release { client: &client, kubelet, helm: &helm, chart: &chart }.run()
    })
}

/// Also renders the objects for cert-manager and the Prometheus Operator, which the API server does
/// not know.
fn lint(stage: &Stage<'_>, helm: &Path, chart: &Path) -> Result<(), String> {
    let values = "--set=monitoring.serviceMonitor=true,monitoring.prometheusRule=true,tls.certManager.issuerRef.name=ca";
    output(Command::new(helm).args(["lint", "--strict"]).arg(chart))?;
    output(Command::new(helm).args(["lint", "--strict", values]).arg(chart))?;
    let only = "--show-only=templates/monitoring.yaml";
    let rendered = output(Command::new(helm).args(["template", values, only]).arg(chart))?;
    let object = rendered.split("\n---\n").find(|object| object.contains("kind: PrometheusRule"));
    let (_, rules) = object
        .and_then(|object| object.split_once("\nspec:\n"))
        .ok_or("there are no alert rules")?;
    let rules = write(&stage.dir.join("rules.yml"), rules)?;
    output(Command::new("promtool").args(["check", "rules", &rules]))?;
    println!("  the chart passes `helm lint`, and its alert rules are valid");
    check_values(helm, chart)
}

/// Unusual values work, and those that would fail later are refused at once.
fn check_values(helm: &Path, chart: &Path) -> Result<(), String> {
    for (release, values, is_valid, expected) in [
        (
            "db",
            "tls.certManager.issuerRef.name=ca,tls.extraNames={192.0.2.7}",
            true,
            r#"["127.0.0.1","192.0.2.7"]"#,
        ),
        ("db", "resources=null", true, "resources: {}"),
        ("my.db", "replicaCount=3", false, "fullnameOverride"),
        ("db", "keyspaces[0].name=c,keyspaces[0].level=causal", false, "data: redis"),
        ("db", "settings.nonsense=1", false, "no such setting"),
        ("db", "replicaCount=65", false, "maximum"),
        ("db", "backup.schedule=nightly", false, "does not match"),
    ] {
        let rendered = output(
            Command::new(helm).args(["template", release]).arg(chart).args(["--set", values]),
        );
        let (Ok(text) | Err(text)) = &rendered;
        if rendered.is_ok() != is_valid || !text.contains(expected) {
            return Err(format!(
                "the release {release} with {values} should print {expected}:\n{text}"
            ));
        }
    }
    Ok(())
}

/// The elements of an array. An absent one has none.
fn items(array: &Value) -> &[Value] {
    array.as_array().map_or(&[], Vec::as_slice)
}

fn strings(array: &Value) -> Vec<&str> {
    items(array).iter().map(text).collect()
}

/// An absent string is empty.
fn text(string: &Value) -> &str {
    string.as_str().unwrap_or_default()
}
