//! The record of a transaction, and the names of its branches.
//!
//! ```text
//! transactions/ID        in the store: the databases, and the decision as soon as there is one
//! quorate:ID:0           in the first database: the name of its prepared transaction
//! ```

use quorate_record_store::{Commit, Condition, Write};
use serde::{Deserialize, Serialize};

/// The prefix of all records.
pub const RECORDS: &str = "transactions/";
/// The prefix of the names of prepared transactions.
pub(crate) const PREPARED: &str = "quorate:";

/// What happens to a transaction in all of its databases.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Debug)]
#[serde(rename_all = "lowercase")]
pub enum Decision {
    Commit,
    Abort,
}

/// A database that takes part in a transaction.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Debug)]
pub struct Database {
    /// Identifies the server and the database, whatever address they have.
    pub id: String,
    /// Its name, for people.
    pub name: String,
}

/// It is created before the first database prepares, and deleted after the last one has finished.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, Debug)]
pub struct Record {
    pub databases: Vec<Database>,
    /// Once there is a decision, it never changes.
    #[serde(default)]
    pub decision: Option<Decision>,
}

impl Record {
    /// Reads a stored record. Returns `None` if it is damaged.
    #[must_use]
    pub fn parse(stored: &[u8]) -> Option<Record> {
        serde_json::from_slice(stored).ok()
    }
}

#[must_use]
pub fn record_key(id: &str) -> String {
    format!("{RECORDS}{id}")
}

/// Saves a record if it is still at this revision; 0 means that it must not exist.
pub(crate) fn save(id: &str, record: &Record, revision: i64) -> Commit {
    let key = record_key(id);
    let value = serde_json::to_vec(record).expect("a record is plain data").into();
    let condition = Condition { key: key.clone(), revision };
    Commit { conditions: vec![condition], writes: vec![Write::Put { key, value, lease: None }] }
}

/// Deletes a record if it is still at this revision.
pub(crate) fn forget(id: &str, revision: i64) -> Commit {
    let key = record_key(id);
    let condition = Condition { key: key.clone(), revision };
    Commit { conditions: vec![condition], writes: vec![Write::Delete { key }] }
}

/// The name of a prepared transaction: a transaction, and the position of its database in the
/// record.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Branch {
    pub id: String,
    pub number: usize,
}

impl Branch {
    /// The name for `PREPARE TRANSACTION`. It needs no escaping.
    #[must_use]
    pub fn name(&self) -> String {
        format!("{PREPARED}{}:{}", self.id, self.number)
    }

    /// Reads a name. Returns `None` if somebody else has chosen it.
    #[must_use]
    pub fn parse(name: &str) -> Option<Branch> {
        let (id, number) = name.strip_prefix(PREPARED)?.split_once(':')?;
        let is_id = !id.is_empty() && id.bytes().all(|byte| byte.is_ascii_hexdigit());
        let branch = Branch { id: id.to_owned(), number: number.parse().ok()? };
        (is_id && branch.name() == name).then_some(branch)
    }
}

#[cfg(test)]
mod tests {
    use super::Branch;

    #[test]
    fn only_own_names_are_read() {
        let check = |name: &str, expect: Option<(&str, usize)>| {
            let expect = expect.map(|(id, number)| Branch { id: id.to_owned(), number });
            assert_eq!(Branch::parse(name), expect, "{name}");
        };
        check("quorate:0f:1", Some(("0f", 1)));
        check("quorate:0f:01", None);
        check("quorate:'; DROP TABLE account:1", None);
        check("quorate::1", None);
        check("other:0f:1", None);
    }
}
