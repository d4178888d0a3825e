//! Subscribers that do not read.

use crate::server::Server;

const MESSAGE_LEN_BYTES: usize = 1 << 20;
/// More than what may wait for a subscriber, and what the system's buffers hold.
const MESSAGES: usize = 64;

#[test]
fn a_subscriber_that_does_not_read_is_disconnected_and_others_get_everything() {
    let server = Server::open();
    let mut slow = server.connect();
    let mut good = server.connect();
    for client in [&mut slow, &mut good] {
        client.check("SUBSCRIBE news\r\n", "*3\r\n$9\r\nsubscribe\r\n$4\r\nnews\r\n:1\r\n");
    }
    let mut publisher = server.connect();
    let text = "x".repeat(MESSAGE_LEN_BYTES);
    let publish =
        format!("*3\r\n$7\r\nPUBLISH\r\n$4\r\nnews\r\n${MESSAGE_LEN_BYTES}\r\n{text}\r\n");
    let message =
        format!("*3\r\n$7\r\nmessage\r\n$4\r\nnews\r\n${MESSAGE_LEN_BYTES}\r\n{text}\r\n");
    for _ in 0..MESSAGES {
        publisher.send(&publish);
        assert!([":1\r\n", ":2\r\n"].contains(&&*publisher.read(4)));
        assert!(good.read(message.len()) == message);
    }
    publisher.send_until("PUBSUB NUMSUB news\r\n", "*2\r\n$4\r\nnews\r\n:1\r\n");
    assert!(slow.rest().len() < MESSAGES * message.len());
}

#[test]
fn a_subscriber_gets_the_reply_to_what_it_has_sent_while_it_did_not_read() {
    let server = Server::open();
    let mut slow = server.connect();
    slow.check("SUBSCRIBE news\r\n", "*3\r\n$9\r\nsubscribe\r\n$4\r\nnews\r\n:1\r\n");

    // The system's buffers do not hold this message.
    let len_bytes = 16 * MESSAGE_LEN_BYTES;
    let rest = format!("$4\r\nnews\r\n${len_bytes}\r\n{}\r\n", "x".repeat(len_bytes));
    server.connect().check(&format!("*3\r\n$7\r\nPUBLISH\r\n{rest}"), ":1\r\n");
    let head = "*3\r\n$7\r\nmessage\r\n";
    assert_eq!(slow.read(head.len()), head);

    slow.send("PING\r\n");
    assert!(slow.read(rest.len()) == rest);
    slow.check("", "*2\r\n$4\r\npong\r\n$0\r\n\r\n");
}

#[test]
fn a_client_that_caches_learns_of_changes_after_its_replies() {
    let server = Server::open();
    let mut caching = server.connect();
    let mut other = server.connect();
    caching.send("HELLO 3\r\n");
    let mut introduction = String::new();
    while !introduction.ends_with("*0\r\n") {
        introduction += &caching.read(1);
    }
    caching.check(
        "CLIENT TRACKING on OPTIN\r\nCLIENT CACHING yes\r\nGET a\r\n",
        "+OK\r\n+OK\r\n_\r\n",
    );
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

#[test]
fn changes_of_a_prefix_reach_another_connection() {
    let server = Server::open();
    let mut receiver = server.connect();
    let mut caching = server.connect();
    receiver.send("CLIENT ID\r\n");
    let mut id = String::new();
    while !id.ends_with('\n') {
        id += &receiver.read(1);
    }
    let subscribed = "*3\r\n$9\r\nsubscribe\r\n$20\r\n__redis__:invalidate\r\n:1\r\n";
    receiver.check("SUBSCRIBE __redis__:invalidate\r\n", subscribed);
    caching.check(
        "CLIENT TRACKING on PREFIX a\r\n",
        "-ERR PREFIX option requires BCAST mode to be enabled\r\n",
    );
    caching.check(
        "CLIENT TRACKING on REDIRECT 999\r\n",
        "-ERR The client ID you want redirect to does not exist\r\n",
    );
    let refused = "+OK\r\n-ERR BCAST needs a linearizable or sequential keyspace\r\n+OK\r\n";
    caching.check("SELECT 15\r\nCLIENT TRACKING on BCAST\r\nSELECT 0\r\n", refused);
    caching.check(&format!("CLIENT TRACKING on BCAST PREFIX a REDIRECT {}", &id[1..]), "+OK\r\n");
    caching.check("CLIENT GETREDIR\r\n", &id);
    let message =
        |keys: &str| format!("*3\r\n$7\r\nmessage\r\n$20\r\n__redis__:invalidate\r\n{keys}\r\n");
    for _ in 0..2 {
        caching.check("SET b 1\r\nSET a1 1\r\n", "+OK\r\n+OK\r\n");
        receiver.check("", &message("*1\r\n$2\r\na1"));
    }
    // Scripts are not keys.
    caching.check("EVAL return 0\r\nSCRIPT FLUSH\r\nDEL a1\r\n", "$-1\r\n+OK\r\n:1\r\n");
    receiver.check("", &message("*1\r\n$2\r\na1"));
    caching.check("FLUSHALL\r\n", "+OK\r\n");
    receiver.check("", &message("$-1"));
}
