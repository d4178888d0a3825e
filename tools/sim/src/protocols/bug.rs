//! Known bugs that can be injected into a core, to prove that the simulator finds them.
//!
//! They are always built in, because nothing here serves real clients.

use serde::{Deserialize, Serialize};

quorate_types::named! {
    /// The protocols that can be compared.
    #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
    #[serde(rename_all = "kebab-case")]
    pub enum Protocol (name, named) {
        /// The product's own protocol, `quorate_consensus::raft`.
        Raft = "raft",
        Paxos = "paxos",
        Vr = "vr",
        Zab = "zab",
        Pbft = "pbft",
    }
}

impl Protocol {
    /// The name in texts.
    #[must_use]
    pub fn title(self) -> &'static str {
        match self {
            Protocol::Raft => "Raft",
            Protocol::Paxos => "Multi-Paxos",
            Protocol::Vr => "VR Revisited",
            Protocol::Zab => "ZAB",
            Protocol::Pbft => "PBFT",
        }
    }
}

macro_rules! bugs {
    ($($protocol:pat, $variant:ident, $name:literal, $about:literal;)*) => {
        quorate_types::named! {
            /// A known bug. Its name is used on the command line and in scenario files.
            #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
            pub enum Bug (name) {
                $(#[doc = $about] $variant = $name,)*
            }
        }

        impl Bug {
            /// What the core does wrong.
            #[must_use]
            pub fn about(self) -> &'static str {
                match self { $(Bug::$variant => $about,)* }
            }

            /// Whether the bug can be injected into a core of this protocol.
            #[must_use]
            pub fn concerns(self, protocol: Protocol) -> bool {
                match self { $(Bug::$variant => matches!(protocol, $protocol),)* }
            }
        }
    };
}

use Protocol as P;

bugs! {
    P::Paxos | P::Vr | P::Zab, DamagedMeansNever, "damaged-means-never", "A member whose disk is damaged starts as if it had never had what is unreadable.";
    // Multi-Paxos.
    P::Paxos, AcceptWithoutPromise, "accept-without-promise", "An accepted ballot does not raise the promise.";
    P::Paxos, PromiseBeforeSync, "promise-before-sync", "A promise is sent before it is on disk.";
    P::Paxos, PromiseHidesChosen, "promise-hides-chosen", "A promise omits the slots that are known to be chosen.";
    P::Paxos, NewestReportWins, "newest-report-wins", "A new leader takes the value of the last promise, not that of the highest ballot.";
    P::Paxos, ChosenByPosition, "chosen-by-position", "\"Chosen up to\" is applied to values of older ballots.";
    P::Paxos, HoleLeftOpen, "hole-left-open", "A new leader proposes nothing for slots that no promise reports.";
    P::Paxos, BallotUsedAgain, "ballot-used-again", "After a restart, a proposer begins with the ballot that it used last.";
    P::Paxos, PhasesDisjoint, "phases-disjoint", "The quorums of the two phases need not have a member in common.";
    // Viewstamped Replication.
    P::Vr, TruncateBeforeTransfer, "truncate-before-transfer", "A member that is behind removes what it does not know to be committed, before it has the newer log (section 5.2 of the paper).";
    P::Vr, RecoverWithoutDisk, "recover-without-disk", "After a restart, a member recovers from the memory of others (section 4.3 of the paper).";
    P::Vr, LongestLogWins, "longest-log-wins", "A new primary takes the longest log, whatever view it is of.";
    P::Vr, NormalViewEarly, "normal-view-early", "The last normal view changes when a view change begins, not when the log has arrived.";
    P::Vr, OldStartViewTaken, "old-start-view-taken", "A member accepts the log of an older view.";
    // ZAB.
    P::Zab, EpochBeforeHistory, "epoch-before-history", "The current epoch is on disk before its history (ZOOKEEPER-4643).";
    P::Zab, JoinBeforeSync, "join-before-sync", "A follower acknowledges the history before it is on disk (ZOOKEEPER-4646).";
    P::Zab, CommitToJoiner, "commit-to-joiner", "A follower that is still storing the history does not get new proposals, but later their commits.";
    P::Zab, ZxidBeforeEpoch, "zxid-before-epoch", "Histories are compared by their last zxid, whatever their epoch.";
    P::Zab, ConnectionForgotten, "connection-forgotten", "A member continues on a new connection as if nothing had been lost on the last one.";
    // PBFT.
    P::Pbft, QuorumOfMajority, "quorum-of-majority", "A majority counts as a quorum.";
    P::Pbft, DigestUncompared, "digest-uncompared", "Votes for different values are counted together.";
    P::Pbft, PrimaryCountsTwice, "primary-counts-twice", "The primary's vote counts in addition to its proposal.";
    P::Pbft, PreparedForgotten, "prepared-forgotten", "A member forgets with each view change what was prepared.";
    P::Pbft, NewViewUnchecked, "new-view-unchecked", "Backups accept the proposals of a new primary without computing them.";
    P::Pbft, OneLiarMovesView, "one-liar-moves-view", "A single vote for a higher view is joined.";
    P::Pbft, ExecutedTwice, "executed-twice", "Requests that are proposed again in a new view are executed again.";
}

impl Bug {
    /// The bug with this name, if it applies to this protocol.
    #[must_use]
    pub fn named(name: &str, protocol: Protocol) -> Option<Bug> {
        Bug::ALL.iter().copied().find(|bug| bug.name() == name && bug.concerns(protocol))
    }
}
