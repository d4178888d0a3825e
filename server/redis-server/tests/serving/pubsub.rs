//! Subscribers that do not read.

use crate::server::Server;

const MESSAGE_LEN_BYTES: usize = 1 << 20;
/// More than what may wait for a subscriber, and what the system's buffers hold.
const MESSAGES: usize = 64;

#[test]
fn a_subscriber_that_does_not_read_is_disconnected_and_others_get_everything() {
    let server = Server::open();
    let (mut slow, mut good) = (server.connect(), server.connect());
    for client in [&mut slow, &mut good] {
        client.check("SUBSCRIBE news\r\n", "*3\r\n$9\r\nsubscribe\r\n$4\r\nnews\r\n:1\r\n");
    }
    let mut publisher = server.connect();
    let text = "x".repeat(MESSAGE_LEN_BYTES);
    let publish = format!("*3\r\n$7\r\nPUBLISH\r\n$4\r\nnews\r\n${MESSAGE_LEN_BYTES}\r\n{text}\r\n");
    let message = format!("*3\r\n$7\r\nmessage\r\n$4\r\nnews\r\n${MESSAGE_LEN_BYTES}\r\n{text}\r\n");
    for _ in 0..MESSAGES {
        publisher.send(&publish);
        assert!([":1\r\n", ":2\r\n"].contains(&&*publisher.read(4)));
        assert!(good.read(message.len()) == message);
    }
    publisher.send_until("PUBSUB NUMSUB news\r\n", "*2\r\n$4\r\nnews\r\n:1\r\n");
    assert!(slow.rest().len() < MESSAGES * message.len());
}

#[test]
fn a_client_that_caches_learns_of_changes_after_its_replies() {
    let server = Server::open();
    let (mut caching, mut other) = (server.connect(), server.connect());
    caching.send("HELLO 3\r\n");
    let mut introduction = String::new();
    while !introduction.ends_with("*0\r\n") {
        introduction += &caching.read(1);
    }
    caching.check("CLIENT TRACKING on BCAST\r\n", "-ERR only OPTIN, OPTOUT and NOLOOP are supported");
    caching.check("", ": a client is informed about the keys that it has read, on the same connection\r\n");
    caching.check("CLIENT TRACKING on OPTIN\r\nCLIENT CACHING yes\r\nGET a\r\n", "+OK\r\n+OK\r\n_\r\n");
    let changed = ">2\r\n$10\r\ninvalidate\r\n*1\r\n$1\r\na\r\n";
    // The second change concerns nobody.
    other.check("SET a 1\r\nSET a 2\r\n", "+OK\r\n+OK\r\n");
    caching.check("", changed);
    caching.check("GET a\r\nSET a 3\r\nPING\r\n", &format!("$1\r\n2\r\n+OK\r\n+PONG\r\n{changed}"));
    caching.check("MULTI\r\nGET a\r\nEXEC\r\n", "+OK\r\n+QUEUED\r\n*1\r\n$1\r\n3\r\n");
    other.check("RENAME a b\r\nSET b 4\r\n", "+OK\r\n+OK\r\n");
    caching.check("", changed);
    caching.check("GET b\r\n", "$1\r\n4\r\n");
    other.check("FLUSHALL\r\n", "+OK\r\n");
    caching.check("", ">2\r\n$10\r\ninvalidate\r\n_\r\n");
    // Where nobody reports changes, nothing is kept.
    caching.check("SELECT 15\r\nGET a\r\n", &format!("+OK\r\n_\r\n{changed}"));
    caching.check("CLIENT TRACKING off\r\nGET a\r\nPING\r\n", "+OK\r\n_\r\n+PONG\r\n");
}
