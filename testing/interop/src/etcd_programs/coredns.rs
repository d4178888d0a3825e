//! CoreDNS resolves names that are in the store.

use super::stage::{Stage, check, write};
use quorate_processes::free_address;
use std::net::UdpSocket;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
/// A query for the IPv4 address of `db.example`. RFC 1035 §4.1.
const QUERY: &[u8] = b"\0\x07\x01\0\0\x01\0\0\0\0\0\0\x02db\x07example\0\0\x01\0\x01";

pub fn run(stage: &mut Stage<'_>, programs: &Path) -> Result<(), String> {
    let address = free_address();
    let port = address.rsplit(':').next().unwrap_or_default();
    let config = format!(
        ".:{port} {{\n bind 127.0.0.1\n errors\n etcd example {{\n  path /dns\n  endpoint {}\n }}\n}}\n",
        stage.urls().join(" ")
    );
    let config = write(&stage.dir.join("Corefile"), &config)?;
    let _server =
        stage.start("coredns", Command::new(programs.join("coredns")).args(["-conf", &config]));
    for (name, ip) in [("first", [10, 0, 0, 7]), ("second", [10, 0, 0, 8])] {
        stage.put(
            "/dns/example/db",
            &format!(r#"{{"host":"{}.{}.{}.{}"}}"#, ip[0], ip[1], ip[2], ip[3]),
        )?;
        check(&format!("the {name} address of a name is resolved"), || query(&address, ip))?;
    }
    Ok(())
}

/// Fails unless the response ends with this address.
fn query(server: &str, ip: [u8; 4]) -> Result<(), String> {
    let mut response = [0; 512];
    let socket = UdpSocket::bind("127.0.0.1:0").and_then(|socket| {
        socket.set_read_timeout(Some(RESPONSE_TIMEOUT))?;
        socket.connect(server)?;
        socket.send(QUERY)?;
        socket.recv(&mut response)
    });
    let len_bytes = socket.map_err(|source| format!("no response from CoreDNS: {source}"))?;
    let response = &response[..len_bytes];
    if response.ends_with(&ip) { Ok(()) } else { Err(format!("CoreDNS responds {response:?}")) }
}
