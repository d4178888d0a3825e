//! Where the brokers of Apache Kafka are, and how to log in.

use crate::server_url::ServerUrl;
use crate::target::TargetId;
use quorate_http::Query;
use quorate_tls::{Connector, TlsOptions};
use rskafka::client::error::Error;
use rskafka::client::{Client, ClientBuilder, Credentials, SaslConfig};
use std::time::Duration;

const USUAL_PORT: u16 = 9092;
/// How often to check for new partitions.
pub(crate) const PARTITIONS_EVERY: Duration = Duration::from_secs(30);

pub(crate) struct Brokers {
    addresses: Vec<String>,
    login: Option<SaslConfig>,
    tls: Option<Connector>,
}

impl Brokers {
    /// The URL is `kafka://USER:PASSWORD@HOST:PORT,HOST:PORT/TOPIC?sasl=scram-sha-256`, or the same
    /// with `kafkas://` for TLS. Only the first host is necessary. Also returns the topic, which
    /// can be empty.
    pub(crate) fn new(url: &str, tls: &TlsOptions) -> Result<(Brokers, String), &'static str> {
        let ServerUrl { scheme, login, addresses, path, query } =
            ServerUrl::parse(url, USUAL_PORT)?;
        let login = login.map(|(user, password)| {
            if user.is_empty() {
                return Err("a login needs a user and a password: kafka://USER:PASSWORD@HOST:PORT");
            }
            let credentials = Credentials::new(user, password);
            match Query::parse(query).value("sasl") {
                None | Some("plain") => Ok(SaslConfig::Plain(credentials)),
                Some("scram-sha-256") => Ok(SaslConfig::ScramSha256(credentials)),
                Some("scram-sha-512") => Ok(SaslConfig::ScramSha512(credentials)),
                Some(_) => Err("`sasl` must be plain, scram-sha-256 or scram-sha-512"),
            }
        });
        let tls = (scheme == "kafkas").then(|| Connector::new(tls, &[]));
        let brokers = Brokers {
            addresses,
            login: login.transpose()?,
            tls: tls.transpose().map_err(|_| "the certificates for TLS cannot be read")?,
        };
        Ok((brokers, path.to_owned()))
    }

    pub(crate) fn id_of(&self, topic: &str) -> TargetId {
        TargetId::new("kafka", &self.addresses, topic)
    }

    /// Waits until a broker responds.
    pub(crate) async fn connect(&self) -> Result<Client, Error> {
        let mut builder = ClientBuilder::new(self.addresses.clone()).client_id("quorate");
        if let Some(login) = &self.login {
            builder = builder.sasl_config(login.clone());
        }
        if let Some(tls) = &self.tls {
            builder = builder.tls_config(tls.client_config().await);
        }
        builder.build().await
    }
}

#[cfg(test)]
mod tests {
    use super::Brokers;
    use quorate_tls::TlsOptions;

    #[test]
    fn urls_name_brokers_and_a_topic() {
        let brokers = |url: &str| Brokers::new(url, &TlsOptions::default());
        let (usual, topic) = brokers("kafka://a,b:9093").unwrap_or_else(|error| panic!("{error}"));
        assert_eq!((usual.addresses.join(" ").as_str(), topic.as_str()), ("a:9092 b:9093", ""));
        let login = brokers("kafka://ann:p%40w@a/orders?sasl=scram-sha-512");
        let (login, topic) = login.unwrap_or_else(|error| panic!("{error}"));
        assert!(login.login.is_some() && topic == "orders");
        assert!(brokers("kafka://ann@a").is_err() && brokers("kafka://").is_err());
        assert!(brokers("kafka://ann:pw@a?sasl=digest").is_err());
    }
}
