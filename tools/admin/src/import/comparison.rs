//! Compares the etcd keys of a destination with those of its source.

use bytes::Bytes;
use quorate_command::failure::Failure;
use quorate_command::output::grouped;
use quorate_proto::mvccpb::KeyValue;

/// The counts of a comparison. Revisions are not compared, because an import assigns new ones.
#[derive(Default)]
pub(super) struct Comparison {
    /// Whether the destination may have keys that the source lacks.
    allows_others: bool,
    pub equal: u64,
    /// Keys of the source whose lease has ended since the compared revision.
    pub expired: u64,
    others: u64,
    different: u64,
    example: Option<(Bytes, &'static str)>,
}

impl Comparison {
    pub fn new(allows_others: bool) -> Comparison {
        Comparison { allows_others, ..Comparison::default() }
    }

    /// Counts one key. At least one side has it.
    pub fn add(&mut self, source: Option<KeyValue>, destination: Option<KeyValue>) {
        let difference = match (source, destination) {
            (Some(wanted), Some(found)) if wanted.value != found.value => (wanted.key, "has another value"),
            (Some(wanted), Some(found)) if wanted.lease != found.lease => (wanted.key, "has another lease"),
            (Some(_), Some(_)) => return self.equal += 1,
            (Some(wanted), None) => (wanted.key, "is missing"),
            (None, Some(_)) if self.allows_others => return self.others += 1,
            (None, Some(found)) => (found.key, "is not in the source"),
            (None, None) => unreachable!("one side has the key"),
        };
        self.different += 1;
        self.example.get_or_insert(difference);
    }

    /// The counts as text.
    ///
    /// # Errors
    /// If a key differs.
    pub fn report(&self, revision: i64) -> Result<String, Failure> {
        let [equal, different, expired, others] =
            [self.equal, self.different, self.expired, self.others].map(grouped);
        let counts = format!(
            "compared with revision {revision} of the source: {equal} equal, {different} different, {expired} expired, \
             {others} kept by --replace"
        );
        let Some((key, how)) = &self.example else { return Ok(counts) };
        Err(Failure::new(format!(
            "{counts}. In the destination, the key \"{}\" {how}. Stop the clients of the destination, delete the \
             imported keys, and run this command again",
            key.escape_ascii()
        )))
    }
}

#[cfg(test)]
mod tests {
    use super::{Comparison, KeyValue};

    #[test]
    fn each_kind_of_difference_is_an_error() {
        let kv = |value: &'static str, lease| {
            Some(KeyValue { key: "k".into(), value: value.into(), lease, ..KeyValue::default() })
        };
        let passes = |allows_others, source, destination| {
            let mut comparison = Comparison::new(allows_others);
            comparison.add(source, destination);
            comparison.report(1).is_ok()
        };
        assert!(passes(false, kv("v", 7), kv("v", 7)));
        assert!(passes(true, None, kv("v", 7)));
        assert!(!passes(false, None, kv("v", 7)));
        for found in [None, kv("w", 7), kv("v", 0)] {
            assert!(!passes(true, kv("v", 7), found));
        }
    }
}
