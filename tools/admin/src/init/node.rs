//! The nodes on the command line.

use quorate_command::failure::Failure;
use std::net::IpAddr;
use std::path::Path;

/// The settings of a node, in its directory.
pub(super) const CONFIG_FILE: &str = "quorate.toml";
/// Where other nodes reach it.
pub(super) const PEER_PORT: u16 = 2380;
/// Files and directories beside those of the nodes.
const OTHER_FILES: [&str; 4] = ["backup", "monitoring", "peer-secret", "root-password"];
const LABEL_MAX_LEN: usize = 63;
const DNS_NAME_MAX_LEN: usize = 253;

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Node {
    /// Also the name of the directory with its files.
    pub(super) name: String,
    /// An address, with brackets if it is an IPv6 address, or a DNS name.
    pub(super) host: String,
}

impl Node {
    /// The nodes for these arguments. Those without a name get one from their position.
    ///
    /// # Errors
    /// The argument that is wrong.
    pub(super) fn parse(arguments: &[String]) -> Result<Vec<Node>, Failure> {
        let mut nodes: Vec<Node> = Vec::new();
        for (at, argument) in arguments.iter().enumerate() {
            let (name, host) = match argument.split_once('=') {
                Some((name, host)) => (name.to_owned(), host),
                None => (format!("n{}", at + 1), argument.as_str()),
            };
            let host = parse_host(host).filter(|_| is_name(&name)).ok_or_else(|| {
                Failure::Usage(format!(
                    "{argument:?} is not valid: use the IP address or DNS name of a machine, without a port, such as \
                     10.0.0.1 or n1=10.0.0.1"
                ))
            })?;
            if OTHER_FILES.contains(&name.as_str()) {
                return Err(Failure::Usage(format!(
                    "a node cannot be called {name}: other files have this name"
                )));
            }
            for other in &nodes {
                if other.name == name {
                    return Err(Failure::Usage(format!(
                        "two nodes are called {name}: give each one a name, such as n1=10.0.0.1"
                    )));
                }
                if other.host == host {
                    return Err(Failure::Usage(format!(
                        "{} and {name} are both on {host}: each node needs its own machine. To try a cluster on one \
                         machine, use `quorate up`",
                        other.name
                    )));
                }
            }
            nodes.push(Node { name, host });
        }
        Ok(nodes)
    }

    pub(super) fn at(&self, port: u16) -> String {
        format!("{}:{port}", self.host)
    }

    /// Checks that this node has the same host in the configuration of a cluster, which exists
    /// already.
    ///
    /// # Errors
    /// The other host.
    pub(super) fn check(&self, path: &Path, old: &str) -> Result<(), Failure> {
        let Node { name, host } = self;
        if old.eq_ignore_ascii_case(host) {
            return Ok(());
        }
        Err(Failure::Usage(format!(
            "{name} is on {old}, not on {host}, according to {}: use another name for a new node. To correct a \
             mistake before the first start, delete all files and repeat the command",
            path.display()
        )))
    }

    pub(super) fn has_dns_name(&self) -> bool {
        self.host.trim_matches(['[', ']']).parse::<IpAddr>().is_err()
    }
}

fn is_name(name: &str) -> bool {
    name.starts_with(|first: char| first.is_ascii_alphanumeric())
        && name.chars().all(|c| c.is_ascii_alphanumeric() || "-_".contains(c))
}

/// The usual spelling of a host, so that equal ones can be compared.
fn parse_host(text: &str) -> Option<String> {
    match text.trim_matches(['[', ']']).parse::<IpAddr>().map(|address| address.to_canonical()) {
        Ok(address) if address.is_unspecified() || address.is_multicast() => None,
        Ok(IpAddr::V6(address)) => Some(format!("[{address}]")),
        Ok(IpAddr::V4(address)) => Some(address.to_string()),
        Err(_) => Some(text.to_ascii_lowercase()).filter(|name| is_dns_name(name)),
    }
}

fn is_dns_name(name: &str) -> bool {
    let is_label = |label: &str| {
        (1..=LABEL_MAX_LEN).contains(&label.len())
            && label.chars().all(|c| c.is_ascii_alphanumeric() || c == '-')
            && !label.starts_with('-')
            && !label.ends_with('-')
    };
    // A name does not end with a number, so this is a mistyped address.
    let is_number = |label: &str| label.chars().all(|c| c.is_ascii_digit());
    name.len() <= DNS_NAME_MAX_LEN
        && name.split('.').all(is_label)
        && !name.rsplit('.').next().is_some_and(is_number)
}

/// A host as certificates spell it. A DNS name can begin with `*.`.
pub(super) fn certificate_name(text: &str) -> Result<String, &'static str> {
    let wildcard = text
        .strip_prefix("*.")
        .filter(|domain| is_dns_name(domain))
        .map(|_| text.to_ascii_lowercase());
    let host = wildcard
        .or_else(|| parse_host(text))
        .ok_or("use a DNS name or an IP address, without a port")?;
    Ok(host.trim_matches(['[', ']']).to_owned())
}

#[cfg(test)]
mod tests {
    use super::Node;

    fn parse(arguments: &[&str]) -> Result<Vec<(String, String)>, String> {
        let arguments: Vec<String> = arguments.iter().map(ToString::to_string).collect();
        let nodes = Node::parse(&arguments).map_err(|error| error.to_string())?;
        Ok(nodes.into_iter().map(|node| (node.name, node.host)).collect())
    }

    #[test]
    fn nodes_have_names_and_hosts() {
        let expect =
            [("n1", "10.0.0.1"), ("b", "db2.example"), ("n3", "[::1]"), ("n4", "10.0.0.4")];
        assert_eq!(
            parse(&["10.0.0.1", "b=DB2.example", "::1", "[::ffff:10.0.0.4]"]),
            Ok(expect.map(|(name, host)| (name.to_owned(), host.to_owned())).into())
        );
    }

    #[test]
    fn wrong_nodes_are_explained() {
        for (wrong, expected) in [
            (&["10.0.0.1:2379"][..], "without a port"),
            (&["[::1]:2379"], "without a port"),
            (&["http://a"], "not valid"),
            (&["=a"], "not valid"),
            (&["a="], "not valid"),
            (&["a/b=c"], "not valid"),
            (&["a..b"], "not valid"),
            (&["10.0.0.256"], "not valid"),
            (&["0.0.0.0"], "not valid"),
            (&["monitoring=a"], "other files"),
            (&["a=b", "a=c"], "two nodes are called a"),
            (&["n2=b", "c"], "two nodes are called n2"),
            (&["a", "A"], "n1 and n2 are both on a"),
            (&["::1", "0:0::1"], "both on [::1]"),
        ] {
            let error = parse(wrong).expect_err("wrong");
            assert!(error.contains(expected), "{wrong:?}: {error}");
        }
    }
}
