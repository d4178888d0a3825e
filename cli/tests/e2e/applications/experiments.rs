//! Every ready-made experiment, with a gateway in front of two instances of a service.

use crate::applications::proxy::counting_service;
use crate::harness::process::{free_address, measure_alone, quorate, start};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// One instance is behind a proxy for faults.
fn gateway(listen: &str, hosts: [&str; 2]) -> String {
    format!(
        r#"
        listen = "{listen}"
        upstream.shop.hosts = {hosts:?}
        [upstream.shop.policy]
        timeout_ms = 25000
        attempt_timeout_ms = 1500
        breaker = false
        retry = {{ attempts = 5, budget_percent = 0 }}
        [[route]]
        upstream = "shop"
        "#
    )
}

/// Sends requests until the flag is set, so that each fault meets some. Many of them fail.
fn load(address: String, is_over: Arc<AtomicBool>) {
    std::thread::spawn(move || {
        while !is_over.load(Ordering::Relaxed) {
            std::thread::sleep(Duration::from_millis(5));
            let Ok(mut socket) = TcpStream::connect(&address) else { continue };
            let _ = socket.set_read_timeout(Some(Duration::from_secs(1)));
            let _ = socket.write_all(b"GET / HTTP/1.1\r\nhost: shop\r\nconnection: close\r\n\r\n");
            let _ = socket.read_to_end(&mut Vec::new());
        }
    });
}

/// The free space on the disk with this directory.
fn free_mb(path: &Path) -> u64 {
    let output = Command::new("df").arg("-Pm").arg(path).output().unwrap();
    let output = String::from_utf8(output.stdout).unwrap();
    output.lines().last().unwrap().split_whitespace().nth(3).unwrap().parse().unwrap()
}

#[test]
#[ignore = "slow"]
fn every_ready_made_experiment_runs() {
    let _turn = measure_alone();
    let dir = tempfile::tempdir().unwrap();
    let [api, proxied, clients, skewed] = std::array::from_fn(|_| free_address());
    let (service, _) = counting_service("200 OK");
    let file = |name: &str, text: String| {
        let path = dir.path().join(name);
        std::fs::write(&path, text).unwrap();
        path.to_str().unwrap().to_owned()
    };
    let proxies = format!(r#"[{{"name": "web", "listen": "{proxied}", "upstream": "{service}"}}]"#);
    let proxies = file("proxies.json", proxies);
    let chaos = ["chaos", "--listen", &api, "--config", &proxies];
    let mut chaos = start(&chaos, &dir.path().join("chaos.log"));
    chaos.wait_for("The API listens");
    let config = file("gateway.toml", gateway(&clients, [&proxied, &service]));

    let is_over = Arc::new(AtomicBool::new(false));
    load(clients.clone(), is_over.clone());
    let skewed = file("skewed.toml", gateway(&skewed, [&proxied, &service]));
    let command = format!("{} service gateway --config {skewed}", env!("CARGO_BIN_EXE_quorate"));
    let settings = [
        ("URL", format!("http://{clients}/")),
        ("PROXY", format!("http://{api}/proxies/web")),
        ("PROXIED", format!("http://{proxied}/")),
        ("BUSY", format!("http://{clients}/")),
        ("USERS", "5".to_owned()),
        ("API", format!("http://{api}")),
        ("ZONE", "web".to_owned()),
        ("DIRECTORY", dir.path().to_str().unwrap().to_owned()),
        ("COMMAND", command),
        ("DURATION", "0.5".to_owned()),
        ("TIMEOUT", "30".to_owned()),
    ];
    let listed = quorate().args(["chaos", "experiment", "init"]).output().unwrap();
    let listed = String::from_utf8(listed.stdout).unwrap();
    let names: Vec<&str> = listed.lines().filter_map(|line| line.split(' ').next()).collect();
    assert_eq!(names.len(), 9);
    for name in names {
        if name == "clock-skew" && Command::new("faketime").arg("--version").output().is_err() {
            quorate_processes::skip("faketime is not installed");
            continue;
        }
        let text = quorate().args(["chaos", "experiment", "init", name]).output().unwrap().stdout;
        let path = file(name, String::from_utf8(text).unwrap());
        // After a fault, a gateway avoids the host for a while. The next fault would then meet no
        // request.
        let mut front = start(
            &["service", "gateway", "--config", &config],
            &dir.path().join(format!("{name}.log")),
        );
        front.wait_for("serves clients");
        // Measured late, because the experiment also fills the space that other processes have
        // freed since.
        let left_mb = free_mb(dir.path()) - 20;
        let current = [("PID", front.id().to_string()), ("LEFT_MB", left_mb.to_string())];
        let settings = settings.iter().cloned().chain(current);
        let run = quorate().args(["chaos", "experiment", &path]).envs(settings).output().unwrap();
        let [output, error] = [run.stdout, run.stderr].map(|text| String::from_utf8(text).unwrap());
        assert!(run.status.success(), "{name}: {output}{error}");
        assert!(front.terminate().success());
    }
    is_over.store(true, Ordering::Relaxed);
    assert!(chaos.terminate().success());
}
