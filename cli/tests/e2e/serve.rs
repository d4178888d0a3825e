//! The settings of `quorate serve`, and a directory that is not its own.

use crate::etcdctl::Etcdctl;
use crate::harness::process::{Process, free_address, quorate, run, start, take_turn};
use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::os::unix::net::UnixDatagram;
use std::time::Duration;

#[test]
fn serve_refuses_a_directory_of_another_cluster_or_node() {
    let _turn = take_turn();
    let dir = tempfile::tempdir().unwrap();
    let members = format!("n1={},n2={}", free_address(), free_address());
    let endpoints = [free_address(), free_address()];
    // A node is ready when it knows a leader, for which both must run.
    let arguments = |name: &str, token: &str, data: &str, endpoint: &str| {
        let data = dir.path().join(data);
        let own = [
            "serve",
            "--listen-client",
            endpoint,
            "--data-dir",
            data.to_str().unwrap(),
            "--name",
            name,
        ];
        let shared = ["--cluster", &members, "--cluster-token", token];
        [&own[..], &shared].concat().into_iter().map(str::to_owned).collect::<Vec<_>>()
    };
    let start_node = |name: &str, endpoint: &str| {
        start(&arguments(name, "a", name, endpoint), &dir.path().join(format!("{name}.log")))
    };
    let start_both = || {
        let mut nodes = [start_node("n1", &endpoints[0]), start_node("n2", &endpoints[1])];
        nodes[0].wait_for("ready: node n1");
        nodes
    };
    for node in start_both() {
        assert!(node.terminate().success());
    }
    for (name, token, reason) in
        [("n1", "b", "was created with another cluster token"), ("n2", "a", "belongs to node")]
    {
        let output = run(&arguments(name, token, "n1", &endpoints[0]));
        let said = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(1), "{said}");
        assert!(said.contains(reason), "{said}");
    }
    start_both();
}

/// A follower knows its leader some seconds before it can tell that it has caught up.
#[test]
fn a_node_is_ready_once_it_has_told_systemd_so() {
    let _turn = take_turn();
    let dir = tempfile::tempdir().unwrap();
    let members = format!("n1={},n2={}", free_address(), free_address());
    let nodes = ["n1", "n2"].map(|name| {
        let file = |extension: &str| dir.path().join(name).with_extension(extension);
        let systemd = UnixDatagram::bind(file("notify")).unwrap();
        systemd.set_read_timeout(Some(Duration::from_secs(60))).unwrap();

        let endpoint = free_address();
        let mut command = quorate();
        command.args([
            "serve",
            "--name",
            name,
            "--cluster",
            &members,
            "--listen-client",
            &endpoint,
        ]);
        command.arg("--data-dir").arg(file("data")).env("NOTIFY_SOCKET", file("notify"));
        (Process::start(&mut command, &file("log")), systemd, endpoint)
    });

    for (_, systemd, endpoint) in &nodes {
        let mut notice = [0; 100];
        while !notice.starts_with(b"READY=1") {
            systemd.recv(&mut notice).expect("the node gets ready");
        }

        let mut connection = TcpStream::connect(endpoint).unwrap();
        connection.write_all(b"GET /readyz/caught_up HTTP/1.0\r\n\r\n").unwrap();
        let mut response = String::new();
        connection.read_to_string(&mut response).unwrap();
        assert!(response.ends_with("\r\nok\n"), "{response}");
    }
}

#[test]
fn flags_override_variables_and_variables_override_the_file() {
    let _turn = take_turn();
    let dir = tempfile::tempdir().unwrap();
    let endpoint = free_address();
    fs::write(
        dir.path().join("node.toml"),
        "name = 'file'\nlisten-client = 'file'\ndata-dir = 'of-file'",
    )
    .unwrap();
    let mut command = quorate();
    command.current_dir(&dir).env_remove("QUORATE_LOG").args(["serve", "--name", "flag"]).envs([
        ("QUORATE_CONFIG", "node.toml"),
        ("QUORATE_NAME", "variable"),
        ("QUORATE_LISTEN_CLIENT", &endpoint),
        ("QUORATE_DATA_DIR", ""),
        ("QUORATE_NO_CONSOLE", "1"),
        ("QUORATE_LISTEN_CLEINT", "hidden-value"),
        ("QUORATE_USER", "root:hidden-value"),
        ("QUORATE_PORT_2379_TCP", "tcp://10.0.0.1:2379"),
        ("QUORATE_PEERS_SERVICE_HOST", "10.0.0.1"),
    ]);
    let mut node = Process::start(&mut command, &dir.path().join("log"));
    node.wait_for("ready: node flag");
    assert!(TcpStream::connect(&endpoint).is_ok() && dir.path().join("of-file").exists());
    let log = fs::read_to_string(dir.path().join("log")).unwrap();
    assert_eq!(log.matches("unknown variable").count(), 1, "{log}");
    assert!(log.contains("QUORATE_LISTEN_CLEINT") && !log.contains("hidden-value"), "{log}");
}

#[test]
fn an_error_names_the_variable() {
    let dir = tempfile::tempdir().unwrap();
    for (variable, value) in [
        ("QUORATE_WEIGHT", "0"),
        ("QUORATE_SEGMENT_BYTES", "1"),
        ("QUORATE_LISTEN_CLIENT", "nowhere"),
    ] {
        let output =
            quorate().current_dir(&dir).arg("serve").env(variable, value).output().unwrap();
        let said = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.code() == Some(2) && said.contains(variable), "{said}");
    }
}

#[test]
fn a_node_with_an_initial_password_never_serves_without_a_login() {
    let _turn = take_turn();
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("password"), "first\n").unwrap();
    let members = format!("n1={},n2={}", free_address(), free_address());
    let [clients, redis, metrics] = [(); 3].map(|()| [free_address(), free_address()]);
    let start_node = |at: usize| {
        let mut command = quorate();
        command.current_dir(&dir).args([
            "serve",
            "--name",
            ["n1", "n2"][at],
            "--cluster",
            &members,
        ]);
        command.args(["--listen-client", &clients[at], "--listen-redis", &redis[at]]);
        command.args([
            "--listen-metrics",
            &metrics[at],
            "--initial-root-password-file",
            "password",
        ]);
        command.args(["--bcrypt-cost", "4", "--log-level", "info"]);
        Process::start(
            &mut command,
            &tempfile::NamedTempFile::new_in(&dir).unwrap().keep().unwrap().1,
        )
    };
    let send = |address: &str, request: &str| {
        let mut stream = TcpStream::connect(address).unwrap();
        stream.write_all(request.as_bytes()).unwrap();
        stream
    };
    let start_of = |mut stream: TcpStream| {
        let mut start = [0; 12];
        stream.read_exact(&mut start).unwrap();
        String::from_utf8_lossy(&start).into_owned()
    };
    let get = |path: &str| format!("GET {path} HTTP/1.1\r\nHost: localhost\r\n\r\n");

    // Alone, the first node has no leader. It responds only to health checks, and tells root what
    // it waits for.
    let mut first = start_node(0);
    first.wait_for("until access control is on");
    let early =
        [send(&clients[0], &get("/v1/status")), send(&redis[0], "ECHO before-the-login\r\n")];
    assert_eq!(start_of(send(&metrics[0], &get("/livez"))), "HTTP/1.1 200");
    let status =
        run(&["status", "--endpoints", &clients[0], "--user", "root:first", "--timeout", "30s"]);
    assert!(String::from_utf8_lossy(&status.stdout).contains("n2 was never started"), "{status:?}");
    let second = start_node(1);
    assert_eq!(early.map(start_of), ["HTTP/1.1 401", "-NOAUTH Auth"]);

    let can_log_in = |user| {
        run(&["kv", "put", "a", "1", "--endpoints", &clients[0], "--user", user]).status.success()
    };
    assert!(can_log_in("root:first"));
    if !Etcdctl::is_installed() {
        quorate_processes::skip("etcdctl is not installed");
        return;
    }
    let change = ["--user", "root:first", "user", "passwd", "root", "--interactive=false"];
    Etcdctl::new(clients[0].clone()).run_with(&change, "second\n");
    drop((first, second));
    let mut nodes = [start_node(0), start_node(1)];
    nodes[0].wait_for("ready: ");
    assert_eq!(["root:first", "root:second"].map(can_log_in), [false, true]);
}
