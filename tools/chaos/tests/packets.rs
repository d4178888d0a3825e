//! Dropped packets, in a network of their own.

#![expect(clippy::unwrap_used, reason = "the functions here are parts of tests")]

use quorate_chaos::{Direction, DroppedPackets, PacketFault};
use std::net::UdpSocket;
use std::process::Command;
use std::time::{Duration, Instant};

const NAME: &str = "packets::the_fault_ends_with_its_process";
/// Set inside of the network.
const INSIDE: &str = "QUORATE_TEST_NETWORK";
const TIMEOUT: Duration = Duration::from_secs(20);

/// A command that runs a script in a new network.
fn in_network(script: &str) -> Command {
    let mut command = Command::new("unshare");
    command.args(["--user", "--map-root-user", "--net", "sh", "-c", script]);
    command.env("PATH", format!("{}:/usr/sbin:/sbin", std::env::var("PATH").unwrap_or_default()));
    command.env(INSIDE, "1");
    command
}

#[test]
fn the_fault_ends_with_its_process() {
    if std::env::var_os(INSIDE).is_none() {
        let mut probe =
            in_network("ip link set lo up && echo 'table inet probe { flags owner; }' | nft -f -");
        if !probe.status().is_ok_and(|status| status.success()) {
            return quorate_processes::skip(
                "this process may not create a network namespace with nftables",
            );
        }
        quorate_processes::run_test_in_child(
            &mut in_network(r#"ip link set lo up && exec "$0" "$@""#),
            NAME,
        );
        return;
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(check());
}

async fn check() {
    let receiver = UdpSocket::bind("127.0.0.1:0").unwrap();
    receiver.set_read_timeout(Some(TIMEOUT)).unwrap();
    let sender = UdpSocket::bind("127.0.0.1:0").unwrap();
    let address = receiver.local_addr().unwrap();
    let send = |text: &[u8]| sender.send_to(text, address).is_ok();
    let ports = vec![address.port()];
    let packets = DroppedPackets { hosts: vec![], ports, percent: 100, direction: Direction::Both };
    let fault = PacketFault::Drop(packets);

    let running = fault.start().await.unwrap();
    assert!((0..3).all(|_| !send(b"lost")));
    assert_eq!(running.end().await, Ok(Some(3)));
    assert!(send(b"first"));

    // As after a crash: nobody ends the fault.
    drop(fault.start().await.unwrap());
    let start = Instant::now();
    while !send(b"second") {
        assert!(start.elapsed() < TIMEOUT, "the fault is still active");
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    let mut buffer = [0; 16];
    let mut next = || {
        let len = receiver.recv(&mut buffer).unwrap();
        String::from_utf8_lossy(&buffer[..len]).into_owned()
    };
    assert_eq!([next(), next()], ["first", "second"]);
}
