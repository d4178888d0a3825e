//! Connects to a Redis port with the TLS options, the user and the keyspace of the command line.

use crate::api::{NO_LOGIN, WRONG_LOGIN};
use crate::survey::redis_address_of;
use quorate_command::connection::ConnectionArgs;
use quorate_command::failure::Failure;
use quorate_command::output::text;
use quorate_redis_client::RedisLink;
use quorate_resp::Reply;
use std::io;
use std::time::Duration;

/// A busy node can need seconds to check a password.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(15);

/// Connects to the first of `addresses` that accepts the client.
pub(crate) async fn connect_to_any(
    addresses: &[String],
    connection: &ConnectionArgs,
) -> Result<RedisLink, Failure> {
    first_link(addresses, async |address| connect_to(address, connection).await).await
}

/// Connects to the Redis port of the first node of `--endpoints` that accepts the client.
pub(super) async fn connect_to_cluster(connection: &ConnectionArgs) -> Result<RedisLink, Failure> {
    let connect = async |endpoint: &str| {
        let address = redis_address_of(connection, endpoint.to_owned()).await?;
        connect_to(&address, connection).await
    };
    first_link(&connection.endpoints(), connect).await
}

async fn first_link(
    addresses: &[String],
    connect: impl AsyncFn(&str) -> Result<RedisLink, Failure>,
) -> Result<RedisLink, Failure> {
    let mut reported = Failure::Unreachable("there is no address".to_owned());
    for address in addresses {
        match connect(address).await {
            Ok(link) => return Ok(link),
            Err(failure) if matches!(reported, Failure::Unreachable(_)) => reported = failure,
            // An earlier refusal, such as of the password, says more than a node that is down.
            Err(_) => {}
        }
    }
    Err(reported)
}

/// Connects to one address, and logs in.
pub(crate) async fn connect_to(
    address: &str,
    connection: &ConnectionArgs,
) -> Result<RedisLink, Failure> {
    let unreachable = |error: io::Error| {
        Failure::Unreachable(format!(
            "cannot use {address} ({error}): --to needs the HOST:PORT of a Redis port, and TLS needs --cacert"
        ))
    };

    // The ports of a node share their TLS settings, and the password must not travel unencrypted.
    let tls = connection.tls_options().or_else(|| connection.is_https().then(Default::default));
    let mut link = RedisLink::open(address, tls.as_ref()).await.map_err(unreachable)?;

    if let Some(user) = connection.user()? {
        link.put(&[b"AUTH", user.name.as_bytes(), user.password.as_bytes()]);
    }
    if let Some(keyspace) = &connection.keyspace {
        link.put(&[b"KEYSPACE", keyspace.as_bytes()]);
    }
    link.put(&[b"PING"]);
    // A node that redirects clients forwards the commands of this one. Others refuse it, which does
    // not matter.
    link.put(&[b"ASKING"]);

    let replies =
        tokio::time::timeout(connection.timeout.unwrap_or(LOGIN_TIMEOUT), link.exchange()).await;
    let mut replies =
        replies.unwrap_or(Err(io::ErrorKind::TimedOut.into())).map_err(unreachable)?;
    replies.pop();
    match replies.into_iter().find(Reply::is_error) {
        Some(Reply::Error(error)) => Err(failure_of(&error)),
        _ => Ok(link),
    }
}

/// The failure for an error reply. Its first word is a code of the protocol, and decides the exit
/// code.
pub(super) fn failure_of(error: &[u8]) -> Failure {
    let error = text(error).into_owned();
    match error.split(' ').next().unwrap_or_default() {
        "NOAUTH" => Failure::new(NO_LOGIN),
        "WRONGPASS" => Failure::new(WRONG_LOGIN),
        "UNKNOWN" => Failure::OutcomeUnknown(error),
        "CLUSTERDOWN" | "LOADING" | "TRYAGAIN" => Failure::Unreachable(error),
        _ => Failure::new(error),
    }
}
