//! Tells the manifests of a cluster from those that a copy of its disks has written.
//!
//! **Invariant:** the manifests of two branches are never merged. The objects of both have names of
//! their own.

use crate::manifest::Manifest;
use quorate_membership::Tokens;
use quorate_types::layout;

/// What a node stores in front of its manifest.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Header {
    /// The tokens of its cluster, when the node had just committed one.
    pub tokens: Tokens,
    /// The version and the bits of `notify-keyspace-events`, which is in no log.
    pub notifications: (u64, u64),
}

/// The manifests in a bucket.
#[derive(Default)]
pub struct Listing {
    /// With their names.
    pub(crate) manifests: Vec<(String, Header, Manifest)>,
    /// The names of all of them, with the Unix times of their last changes in seconds.
    pub(crate) names: Vec<(String, i64)>,
    /// The names of manifests and claims that are damaged or missing.
    pub(crate) damaged: Vec<String>,
}

/// What one cluster has stored.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Branch {
    pub manifest: Manifest,
    /// The newest of [`Header::notifications`].
    pub notifications: (u64, u64),
    /// The names of manifests and claims that are damaged or missing.
    pub damaged: Vec<String>,
    /// The names of the manifests of other branches.
    pub foreign: Vec<String>,
}

layout! {
    struct Header { tokens, notifications }
    struct Branch { manifest, notifications, damaged, foreign }
}

/// A manifest is abandoned if it is this much older than the newest one.
pub(crate) const ABANDONED_S: i64 = 3600;
pub(crate) const MANIFESTS: &str = "manifests";

/// `None` if the object is no manifest.
pub(crate) fn slot_of(name: &str) -> Option<u64> {
    let (_, slot) = name.split_once('-').filter(|(_, slot)| slot.len() == 16)?;
    u64::from_str_radix(slot, 16).ok()
}

impl Listing {
    /// The newest tokens of each cluster that has written here.
    #[must_use]
    pub fn heads(&self) -> Vec<&Tokens> {
        let mut heads: Vec<&Tokens> = Vec::new();
        for (_, Header { tokens, .. }, _) in &self.manifests {
            if !heads.iter().any(|head| head.continues(tokens)) {
                heads.retain(|head| !tokens.continues(head));
                heads.push(tokens);
            }
        }
        heads
    }

    /// The branch of the cluster with these tokens. They must have been read after the manifests.
    #[must_use]
    pub fn branch(&self, tokens: &Tokens) -> Branch {
        let mut branch = Branch { damaged: self.damaged.clone(), ..Branch::default() };
        for (name, header, manifest) in &self.manifests {
            if tokens.continues(&header.tokens) {
                branch.manifest.merge(manifest.clone());
                branch.notifications = branch.notifications.max(header.notifications);
            } else {
                branch.foreign.push(name.clone());
            }
        }
        let mut missing = branch.manifest.recent_slots(ABANDONED_S * 1000 / 2);
        missing.retain(|slot| self.names.iter().all(|(name, _)| slot_of(name) != Some(*slot)));
        branch.damaged.extend(missing.iter().map(|slot| format!("{MANIFESTS}/*-{slot:016x}")));
        branch
    }

    /// The names of the manifests that their nodes no longer write.
    #[must_use]
    pub fn abandoned(&self) -> Vec<String> {
        let newest_s = self.names.iter().map(|(_, at_s)| *at_s).max().unwrap_or_default();
        self.names
            .iter()
            .filter(|(_, at_s)| *at_s < newest_s - ABANDONED_S)
            .map(|(name, _)| name.clone())
            .collect()
    }
}

impl Branch {
    /// Says that there are other branches, if so.
    #[must_use]
    pub fn fork(&self) -> Option<String> {
        let first = self.foreign.first()?;
        Some(format!("a copy of this cluster writes to the same path, such as the object {first}"))
    }
}

#[cfg(test)]
mod tests {
    use super::{Header, Listing, Manifest, Tokens};

    fn tokens(all: impl IntoIterator<Item = u64>) -> Tokens {
        let mut tokens = Tokens::default();
        all.into_iter().for_each(|token| tokens.push(token));
        tokens
    }

    #[test]
    fn each_cluster_finds_its_own_manifests() {
        let written =
            [("before", tokens([1])), ("copy", tokens([1, 900])), ("original", tokens([1, 2, 3]))];
        let manifests = written.map(|(name, tokens)| {
            (name.to_owned(), Header { tokens, ..Header::default() }, Manifest::default())
        });
        let listing = Listing { manifests: manifests.into(), ..Listing::default() };
        assert_eq!(listing.heads(), [&tokens([1, 900]), &tokens([1, 2, 3])]);
        assert_eq!(listing.branch(&tokens(1..9)).foreign, ["copy"]);
        assert_eq!(listing.branch(&tokens([1, 900])).foreign, ["original"]);
        assert!(tokens(1..800).continues(&tokens([1])), "many restarts are no fork");
    }
}
