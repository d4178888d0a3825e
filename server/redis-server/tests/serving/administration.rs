//! Commands for administrators: `MONITOR` and `SYNC`.

use crate::server::Server;

/// The line without its time.
fn timeless(line: &str) -> &str {
    line.split_once(' ').unwrap().1
}

#[test]
fn a_monitor_sees_what_all_clients_do_but_no_passwords() {
    let server = Server::open();
    let mut monitor = server.connect();
    let mut other = server.connect();
    monitor.check("MONITOR\r\n", "+OK\r\n");
    other.check("SELECT 2\r\nSET a \"x\\ny\"\r\n", "+OK\r\n+OK\r\n");
    other.check(
        "CONFIG GET nothing\r\nMULTI\r\nGET a\r\nEXEC\r\n",
        "*0\r\n+OK\r\n+QUEUED\r\n*1\r\n$3\r\nx\ny\r\n",
    );
    other.check(
        "EVAL \"redis.pcall('nosuch') return redis.call('GET', KEYS[1])\" 1 a\r\n",
        "$3\r\nx\ny\r\n",
    );
    other.check("AUTH name secret\r\n", "-WRONGPASS");
    monitor.send("ECHO own\r\nQUIT\r\n");
    let address = other.0.local_addr().unwrap();
    let own = monitor.0.local_addr().unwrap();
    let expect = [
        format!("[0 {address}] \"SELECT\" \"2\""),
        format!("[2 {address}] \"SET\" \"a\" \"x\\ny\""),
        format!("[2 {address}] \"MULTI\""),
        format!("[2 {address}] \"GET\" \"a\""),
        format!("[2 {address}] \"exec\""),
        format!(
            "[2 {address}] \"EVAL\" \"redis.pcall('nosuch') return redis.call('GET', KEYS[1])\" \"1\" \"a\""
        ),
        "[2 lua] \"GET\" \"a\"".to_owned(),
        format!("[2 {address}] \"AUTH\" \"(redacted)\" \"(redacted)\""),
        format!("[0 {own}] \"ECHO\" \"own\""),
    ];
    let shown = monitor.rest();
    let lines: Vec<&str> = shown
        .lines()
        .filter(|line| line.starts_with('+') && line.contains('['))
        .map(timeless)
        .collect();
    assert_eq!(lines[..expect.len()], expect);
}

#[test]
fn a_dump_file_is_sent_but_not_to_replicas() {
    let server = Server::open();
    let mut client = server.connect();
    client.send("REPLCONF rdb-only 1\r\nSYNC\r\n");
    assert_eq!(client.rest(), "+OK\r\n$5\r\nREDIS");
    let mut replica = server.connect();
    replica
        .check("REPLCONF listening-port 6379\r\nSYNC\r\n", "+OK\r\n-ERR only dump files are sent");
    let mut client = server.connect();
    client.check("MULTI\r\nSYNC\r\nEXEC\r\n", "+OK\r\n+QUEUED\r\n*1\r\n-ERR Command not allowed");
}
