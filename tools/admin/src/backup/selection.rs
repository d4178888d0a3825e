//! The flags that select the keys of a restore.

use bytes::Bytes;
use clap::builder::NonEmptyStringValueParser;
use quorate_command::failure::Failure;
use quorate_membership::Selection;
use quorate_node::declaration::{DATABASES_MAX, Data, Keyspace};

/// The etcd keys of sagas, idempotency keys, rate limits and distributed transactions. Other
/// systems have acted on them.
const SERVICE_PREFIXES: [&str; 5] =
    ["sagas/", "idempotency/", "idempotency-commands/", "limits/", "transactions/"];

#[derive(clap::Args, Default, Debug)]
pub(super) struct SelectedKeys {
    /// Only the Redis keys in this database; can be repeated
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(..i64::from(DATABASES_MAX)))]
    pub database: Vec<u16>,
    /// Only the keys with this prefix; can be repeated
    #[arg(long, value_parser = NonEmptyStringValueParser::new())]
    pub prefix: Vec<String>,
    /// Leave out the keys with this prefix; can be repeated
    #[arg(long, value_name = "PREFIX", value_parser = NonEmptyStringValueParser::new())]
    pub exclude: Vec<String>,
}

impl SelectedKeys {
    /// # Errors
    /// The flags do not fit the data of this keyspace.
    pub fn check(&self, Keyspace { name, data, .. }: &Keyspace) -> Result<(), Failure> {
        if self.database.is_empty() || *data == Data::Redis {
            return Ok(());
        }
        Err(Failure::Usage(format!(
            "keyspace {name} has etcd keys, which have no databases: use --prefix instead of --database"
        )))
    }

    pub fn selection(&self) -> Selection {
        let mut databases = self.database.clone();
        databases.sort_unstable();
        databases.dedup();
        let bytes = |prefixes: &[String]| prefixes.iter().cloned().map(Bytes::from).collect();
        Selection { databases, prefixes: bytes(&self.prefix), excluded: bytes(&self.exclude) }
    }

    /// The prefixes of services that an undo of etcd keys leaves out: all that `--prefix` does not
    /// name.
    pub fn skipped_services(&self) -> impl Iterator<Item = &'static str> {
        SERVICE_PREFIXES
            .into_iter()
            .filter(|service| !self.prefix.iter().any(|prefix| prefix.starts_with(service)))
    }

    /// The command that undoes the changes of these keys since `moment`, such as `--revision 7`.
    pub fn undo_command(&self, keyspace: &str, moment: &str) -> String {
        let mut command = format!("quorate backup restore {keyspace} {moment} --in-place");
        command.extend(self.database.iter().map(|number| format!(" --database {number}")));
        for (flag, prefixes) in [("prefix", &self.prefix), ("exclude", &self.exclude)] {
            for prefix in prefixes {
                // As a word of its own, such a prefix would be read as a flag.
                let separator = if prefix.starts_with('-') { '=' } else { ' ' };
                command += &format!(" --{flag}{separator}'{}'", prefix.replace('\'', r"'\''"));
            }
        }
        command
    }
}
