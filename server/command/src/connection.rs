//! Options of all commands that connect to a cluster.

use std::io::ErrorKind;
use std::net::TcpStream;
use std::path::Path;
use std::sync::OnceLock;
use std::time::Duration;

use clap::{Arg, ArgMatches, Args, Command, FromArgMatches};
use quorate_client::{Client, Config, User};
use quorate_tls::TlsOptions;

use crate::args::duration;
use crate::client_file::{CLIENT_FILE, ClientFile};
use crate::client_tls::ClientTlsArgs;
use crate::failure::Failure;

/// The default data directory of `quorate up`, where other commands look for its endpoints.
pub const DATA_DIR: &str = "quorate-data";
/// The file in that directory with the endpoints, while the cluster runs.
pub const ENDPOINTS_FILE: &str = "endpoints";
const TIMEOUT: Duration = Duration::from_secs(5);
/// The first one has etcd's default port. `quorate up` uses the others, too.
const USUAL_ENDPOINTS: [&str; 3] = ["127.0.0.1:2379", "127.0.0.1:2380", "127.0.0.1:2381"];

/// The address of the cluster, and the user.
#[derive(Args, Debug, Default)]
#[command(next_help_heading = "Connection")]
pub struct ConnectionArgs {
    /// Addresses of one or more servers, comma-separated; the others are used if one fails
    /// [default: those of `quorate up` in this directory, else those of /etc/quorate/client.env
    /// with its login, else 127.0.0.1:2379, or 2380 or 2381 if nothing listens there]
    #[arg(
        long,
        global = true,
        env = "QUORATE_ENDPOINTS",
        value_name = "HOST:PORT,...",
        value_delimiter = ','
    )]
    pub endpoints: Vec<String>,
    /// Time limit for a request, including retries [default: 5s]
    #[arg(long, global = true, value_name = "TIME", value_parser = duration)]
    pub timeout: Option<Duration>,
    /// Only [`InKeyspace`] sets it.
    #[arg(skip)]
    pub keyspace: Option<String>,
    /// User name, optionally with the password
    #[arg(
        long,
        global = true,
        env = "QUORATE_USER",
        value_name = "NAME[:PASSWORD]",
        hide_env_values = true
    )]
    pub user: Option<String>,
    /// Password of the user
    #[arg(
        long,
        global = true,
        env = "QUORATE_PASSWORD",
        value_name = "PASSWORD",
        hide_env_values = true
    )]
    pub password: Option<String>,
    #[command(flatten)]
    pub tls: ClientTlsArgs,
    /// Access it with [`ConnectionArgs::client_file`].
    #[arg(skip)]
    file: OnceLock<Option<ClientFile>>,
}

// A command that connects, in a group where others do not. A doc comment would replace its
// description.
#[derive(Args, Debug)]
pub struct Connected<A: Args> {
    /// Print JSON instead of text
    #[arg(long, display_order = 100)]
    pub json: bool,
    #[command(flatten)]
    pub connection: ConnectionArgs,
    #[command(flatten, next_help_heading = None)]
    pub args: A,
}

/// The connection of a command that works in one keyspace.
#[derive(Debug)]
pub struct InKeyspace(ConnectionArgs);

impl Args for InKeyspace {
    fn augment_args(command: Command) -> Command {
        let flag = Arg::new("keyspace")
            .long("keyspace")
            .global(true)
            .env("QUORATE_KEYSPACE")
            .value_name("NAME");
        let flag =
            flag.help("The keyspace to use [default: the user's home, or the default keyspace]");
        ConnectionArgs::augment_args(command.arg(flag.help_heading(None)))
    }

    fn augment_args_for_update(command: Command) -> Command {
        InKeyspace::augment_args(command)
    }
}

impl FromArgMatches for InKeyspace {
    fn from_arg_matches(matches: &ArgMatches) -> Result<InKeyspace, clap::Error> {
        let keyspace = matches.get_one("keyspace").cloned();
        Ok(InKeyspace(ConnectionArgs { keyspace, ..ConnectionArgs::from_arg_matches(matches)? }))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        InKeyspace::from_arg_matches(matches).map(|new| *self = new)
    }
}

impl std::ops::Deref for InKeyspace {
    type Target = ConnectionArgs;

    fn deref(&self) -> &ConnectionArgs {
        &self.0
    }
}

impl std::ops::DerefMut for InKeyspace {
    fn deref_mut(&mut self) -> &mut ConnectionArgs {
        &mut self.0
    }
}

impl ConnectionArgs {
    /// The settings of this machine, unless the command is meant for another cluster.
    fn client_file(&self) -> Option<&ClientFile> {
        // With other TLS options, any server could pass for the cluster, and get the password.
        if self.tls.options().is_some() {
            return None;
        }

        let file = self.file.get_or_init(|| self.read_client_file()).as_ref()?;
        self.endpoints.iter().all(|endpoint| file.lists(endpoint)).then_some(file)
    }

    fn read_client_file(&self) -> Option<ClientFile> {
        match std::fs::read_to_string(CLIENT_FILE) {
            Err(error) if error.kind() == ErrorKind::NotFound || !self.endpoints.is_empty() => None,
            // A command for a drill must not reach production after the drill has stopped.
            _ if self.endpoints.is_empty() && Path::new(DATA_DIR).is_dir() => {
                eprintln!(
                    "note: this directory has a local cluster in {DATA_DIR}, so {CLIENT_FILE} is not used"
                );
                None
            }
            Ok(text) => ClientFile::parse(&text),
            Err(error) => {
                eprintln!(
                    "warning: cannot read {CLIENT_FILE}: {error}; run this command as root, or use --endpoints"
                );
                None
            }
        }
    }

    /// Keeps the command from using `client.env`. A command must call this if it sends its login to
    /// other addresses than the endpoints, or if it acts for other programs.
    pub fn ignore_client_file(&mut self) {
        self.file = OnceLock::from(None);
    }

    /// Connects only to the Unix socket at `path`, without a login and without TLS.
    pub fn use_socket(&mut self, path: &Path) {
        *self = ConnectionArgs {
            endpoints: vec![format!("unix://{}", path.display())],
            timeout: self.timeout,
            keyspace: self.keyspace.take(),
            ..ConnectionArgs::default()
        };
    }

    /// Whether a flag, a variable or `client.env` names the cluster.
    #[must_use]
    pub fn has_endpoints(&self) -> bool {
        !self.endpoints.is_empty() || self.client_file().is_some()
    }

    /// The TLS options for the cluster, or nothing if none was set.
    #[must_use]
    pub fn tls_options(&self) -> Option<TlsOptions> {
        self.tls.options().or_else(|| self.client_file()?.tls.clone())
    }

    pub fn endpoints(&self) -> Vec<String> {
        if !self.endpoints.is_empty() {
            return self.endpoints.clone();
        }
        if let Some(file) = self.client_file() {
            return file.endpoints.clone();
        }
        let local = local_endpoints(Path::new(DATA_DIR));
        if !local.is_empty() {
            return local;
        }
        // If the first node of a local cluster is down, the others still respond.
        let is_open = |endpoint: &&str| TcpStream::connect(endpoint).is_ok();
        let usual = USUAL_ENDPOINTS.into_iter().find(is_open).unwrap_or(USUAL_ENDPOINTS[0]);
        vec![usual.to_owned()]
    }

    /// How to reach an address that a node has named. With options for TLS, a login never goes to
    /// such an address in clear text, because any server could listen there.
    #[must_use]
    pub fn secured<'a>(&self, endpoint: &'a str) -> &'a str {
        let is_given = self.endpoints.iter().any(|given| given == endpoint)
            || self
                .client_file()
                .is_some_and(|file| file.endpoints.iter().any(|it| it == endpoint));
        if is_given || self.tls_options().is_none() {
            return endpoint;
        }
        endpoint.trim_start_matches("http://")
    }

    /// Whether an endpoint asks for TLS by its scheme.
    #[must_use]
    pub fn is_https(&self) -> bool {
        self.endpoints.iter().any(|endpoint| endpoint.starts_with("https://"))
    }

    /// A client for all endpoints. It connects with its first request.
    pub fn client(&self) -> Result<Client, Failure> {
        self.connect_with(&self.endpoints(), |_| {})
    }

    /// A client for this endpoint only.
    pub fn client_of(&self, endpoint: &str) -> Result<Client, Failure> {
        self.connect_with(&[endpoint.to_owned()], |_| {})
    }

    /// A client for these endpoints, with some settings changed.
    pub fn connect_with(
        &self,
        endpoints: &[String],
        change: impl FnOnce(&mut Config),
    ) -> Result<Client, Failure> {
        let mut config = Config::new(endpoints.iter().cloned());
        config.timeout = self.timeout.unwrap_or(TIMEOUT);
        // The cluster keeps a write session until it is closed, so a command turns this on itself.
        config.exactly_once = false;
        config.tls = self.tls_options();
        config.keyspace.clone_from(&self.keyspace);
        config.user = self.user()?;
        change(&mut config);
        Ok(Client::connect(config)?)
    }

    /// The user that was given, or else that of `client.env`.
    pub fn user(&self) -> Result<Option<User>, Failure> {
        let given = self.user.as_deref().map(|user| login(user, self.password.as_deref()));
        let of_file = || {
            let file = self.client_file()?;
            Some(login(file.user.as_deref()?, file.password.as_deref()))
        };
        given.or_else(of_file).transpose()
    }
}

/// The endpoints of the cluster that uses the data in `data`; empty if it does not run.
pub fn local_endpoints(data: &Path) -> Vec<String> {
    let text = std::fs::read_to_string(data.join(ENDPOINTS_FILE)).unwrap_or_default();
    text.lines().map(str::to_owned).collect()
}

/// The user from `--user` and `--password`.
pub fn login(user: &str, password: Option<&str>) -> Result<User, Failure> {
    let (name, password) = match password {
        Some(password) => (user, password),
        None => user.split_once(':').ok_or_else(|| {
            Failure::Usage(
                "the password is missing: use --user NAME:PASSWORD, --password, or the variable QUORATE_PASSWORD"
                    .to_owned(),
            )
        })?,
    };
    Ok(User { name: name.to_owned(), password: password.to_owned() })
}

/// The URL of a path at an endpoint. Without a scheme, the endpoint uses HTTPS if there are TLS
/// options. The URL for a Unix socket needs a client from `HttpClient::for_endpoint`.
pub fn url(endpoint: &str, path: &str, has_tls: bool) -> String {
    let endpoint = quorate_tls::socket_url(endpoint).unwrap_or(endpoint);
    let scheme = match endpoint.contains("://") {
        true => "",
        false if has_tls => "https://",
        false => "http://",
    };
    format!("{scheme}{}{path}", endpoint.trim_end_matches('/'))
}

/// Runs a command's requests on this thread.
pub fn block_on<T>(work: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(work)
}

#[cfg(test)]
mod tests {
    use super::{ClientFile, ConnectionArgs, login};
    use clap::{Args, Command, FromArgMatches};

    /// The connection of a command with these flags, on the machine of a node.
    fn on_a_node(flags: &str) -> ConnectionArgs {
        let command = ConnectionArgs::augment_args(Command::new("test").no_binary_name(true));
        let command = command.mut_args(|flag| flag.env(None));
        let matches = command.get_matches_from(flags.split_whitespace());

        let text = "# A comment\nQUORATE_ENDPOINTS=https://a:1,https://b:1\n\
                    QUORATE_CACERT=/ca.pem\nQUORATE_USER=root:secret\n";
        let file = ClientFile::parse(text).into();
        ConnectionArgs { file, ..ConnectionArgs::from_arg_matches(&matches).unwrap() }
    }

    #[test]
    fn no_node_can_turn_off_tls() {
        let member = "http://127.0.0.1:12379";
        assert_eq!(on_a_node("").secured(member), "127.0.0.1:12379");
        assert_eq!(on_a_node("--endpoints a:2 --cacert ca.pem").secured(member), "127.0.0.1:12379");

        assert_eq!(on_a_node("--endpoints a:2").secured(member), member);
        let given = on_a_node(&format!("--endpoints {member} --cacert ca.pem"));
        assert_eq!(given.secured(member), member);
    }

    #[test]
    fn the_password_of_a_machine_goes_only_to_its_own_cluster() {
        for (flags, expect) in [
            ("", Some("root")),
            ("--endpoints https://b:1", Some("root")),
            ("--endpoints b:1", Some("root")),
            ("--user ann:secret", Some("ann")),
            ("--endpoints http://b:1", None),
            ("--endpoints https://b:2", None),
            ("--endpoints https://a:1,https://c:1", None),
            ("--insecure-skip-tls-verify", None),
            ("--cacert other.pem", None),
        ] {
            let connection = on_a_node(flags);
            let user = connection.user().unwrap().map(|user| user.name);
            assert_eq!(user.as_deref(), expect, "{flags}");

            let authority = connection.tls_options().and_then(|tls| tls.trusted_ca);
            assert_eq!(authority == Some("/ca.pem".into()), expect.is_some(), "{flags}");
        }

        let mut connection = on_a_node("");
        assert_eq!(connection.endpoints(), ["https://a:1", "https://b:1"]);
        connection.ignore_client_file();
        assert!(connection.user().unwrap().is_none() && !connection.has_endpoints());
    }

    #[test]
    fn a_password_comes_with_the_name_or_beside_it() {
        let check = |user, password, expect: Option<(&str, &str)>| {
            let found = login(user, password).ok().map(|user| (user.name, user.password));
            let expect = expect.map(|(name, password)| (name.to_owned(), password.to_owned()));
            assert_eq!(found, expect, "{user} {password:?}");
        };
        check("ann:pw", None, Some(("ann", "pw")));
        check("ann:p:w", None, Some(("ann", "p:w")));
        check("ann:", None, Some(("ann", "")));
        check("ann", Some("pw"), Some(("ann", "pw")));
        check("a:b", Some("pw"), Some(("a:b", "pw")));
        check("ann", None, None);
    }
}
