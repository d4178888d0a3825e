//! Clients of Unix sockets, and the files of these sockets.

use crate::etcdctl::Etcdctl;
use crate::harness::cluster::{Cluster, steady};
use crate::harness::process::{Process, free_address, quorate, run, take_turn, without_login};
use std::fs;
use std::io::{Read, Write};
use std::net::{Shutdown, TcpStream};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixStream;

#[test]
fn clients_connect_over_sockets_beside_tcp() {
    let _turn = take_turn();
    let dir = tempfile::tempdir().unwrap();
    let [etcd, redis] = ["etcd.sock", "redis.sock"].map(|name| dir.path().join(name));
    let url = format!("unix://{}", etcd.display());
    let tcp = free_address();
    let redis_tcp = free_address();
    let start = || {
        let mut command = quorate();
        command.current_dir(&dir).args(["serve", "--unix-socket-mode", "660"]);
        command.args(["--listen-client", &format!("{url},{tcp}")]);
        command.args(["--listen-redis", &format!("unix://redis.sock,{redis_tcp}")]);
        let mut node = Process::start(&mut command, &dir.path().join("log"));
        node.wait_for("ready: ");
        node
    };
    // A crash leaves the files.
    drop(start());
    assert!(etcd.exists() && redis.exists());
    let node = start();
    assert_eq!(fs::metadata(&redis).unwrap().permissions().mode() & 0o777, 0o660);

    fs::write(dir.path().join("file"), "kept").unwrap();
    let long = "a".repeat(200);
    for (path, reason) in
        [("etcd.sock", "another process"), ("file", "not a socket"), (&long, "100 bytes")]
    {
        let other = ["serve", "--name", "other", "--listen-client", &format!("unix://{path}")];
        let output = quorate().current_dir(&dir).args(other).output().unwrap();
        assert!(String::from_utf8_lossy(&output.stderr).contains(reason), "{output:?}");
    }
    assert_eq!(fs::read_to_string(dir.path().join("file")).unwrap(), "kept");

    for command in [&["kv", "put", "a", "1"][..], &["status"], &["saga", "list"]] {
        let output = run(&[command, &["--endpoints", &url]].concat());
        assert!(output.status.success(), "{output:?}");
    }
    assert!(run(&["kv", "get", "a", "--endpoints", &tcp]).status.success());
    if Etcdctl::is_installed() {
        Etcdctl::new(url.clone()).check(&["get", "a"], "a\n1\n");
    } else {
        quorate_processes::skip("etcdctl is not installed");
    }

    // Both kinds of Redis clients are in one list.
    let mut over_tcp = TcpStream::connect(&redis_tcp).unwrap();
    over_tcp.write_all(b"SET b 2\r\n").unwrap();
    over_tcp.read_exact(&mut [0; 5]).unwrap();
    let mut over_socket = UnixStream::connect(&redis).unwrap();
    let mut replies = String::new();
    over_socket.write_all(b"GET b\r\nCLIENT LIST\r\nQUIT\r\n").unwrap();
    over_socket.read_to_string(&mut replies).unwrap();
    assert!(
        replies.starts_with("$1\r\n2\r\n") && replies.contains(" addr=redis.sock:0 "),
        "{replies}"
    );
    assert!(replies.contains(&format!("laddr={redis_tcp}")), "{replies}");
    over_tcp.shutdown(Shutdown::Both).unwrap();

    assert!(node.terminate().success());
    assert!(!etcd.exists() && !redis.exists());
}

#[test]
fn etcds_command_line_has_sockets_and_ignores_the_variables_of_serve() {
    let _turn = take_turn();
    let dir = tempfile::tempdir().unwrap();
    let url = format!("unix://{}/etcd:0", dir.path().display());
    let peers = format!("http://{}", free_address());
    let mut command = quorate();
    command.current_dir(&dir).env("QUORATE_CONFIG", "missing.toml").arg("etcd");
    command.args(["--listen-client-urls", &url, "--advertise-client-urls", &url]);
    command.args(["--listen-peer-urls", &peers, "--initial-advertise-peer-urls", &peers]);
    let mut node = Process::start(&mut command, &dir.path().join("log"));
    node.wait_for("ready: ");
    assert!(run(&["kv", "put", "a", "1", "--endpoints", &url]).status.success());
}

#[test]
fn all_commands_use_sockets_with_tls() {
    let _turn = take_turn();
    let dir = tempfile::tempdir().unwrap();
    let source = dir.path().join("source.sock");
    let Some(redis) =
        quorate_redis_oracle::Server::start_with(&["--unixsocket", source.to_str().unwrap()])
    else {
        return;
    };
    assert_eq!(redis.all_for(b"SET color red\r\nQUIT\r\n"), b"+OK\r\n+OK\r\n");
    let in_dir = |line: &str| {
        let mut command = without_login();
        command.current_dir(&dir).args(line.split(' '));
        command
    };
    assert!(in_dir("init localhost --dir tls").output().unwrap().status.success());
    let mut serve =
        in_dir("serve --listen-client unixs://etcd.sock --listen-redis unix://redis.sock");
    serve.args(["--cert-file", "tls/n1/node.pem", "--key-file", "tls/n1/node-key.pem"]);
    let mut node = Process::start(&mut serve, &dir.path().join("log"));
    node.wait_for("ready: ");
    for (line, expect) in [
        ("kv put a 1", ""),
        ("keyspace list", "redis"),
        ("bench put --duration 100ms", ""),
        ("import redis+unix://source.sock --to unix://redis.sock", "done"),
        ("kv get color --keyspace redis", "red"),
    ] {
        let output = in_dir(&format!("{line} --endpoints unixs://etcd.sock --cacert tls/ca.pem"))
            .output()
            .unwrap();
        assert!(
            output.status.success() && String::from_utf8_lossy(&output.stdout).contains(expect),
            "{line}: {output:?}"
        );
    }
    assert!(
        !in_dir("kv get a --endpoints unixs://etcd.sock --timeout 1s")
            .output()
            .unwrap()
            .status
            .success()
    );
}

#[test]
fn clients_of_a_socket_get_no_redirects() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::prepare(
        &steady().without_logins().nodes(2).flags(&["--redis-followers", "redirect"]),
    );
    for node in cluster.iter_mut() {
        node.addresses.redis += &format!(",unix://{}/{}", dir.path().display(), node.name);
    }
    cluster.start_all();
    for node in cluster.iter() {
        let mut socket = UnixStream::connect(dir.path().join(&node.name)).unwrap();
        socket.write_all(b"SET a 1\r\nQUIT\r\n").unwrap();
        assert_eq!(std::io::read_to_string(socket).unwrap(), "+OK\r\n+OK\r\n");
    }
}
