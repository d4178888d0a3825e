//! The messages between failure detectors.

use quorate_types::NodeId;

/// Maximum number of updates in one message.
pub const MAX_UPDATES: usize = 8;

/// One member's view of another. Sort replicas by it to try the healthy ones first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub enum MemberState {
    #[default]
    Alive,
    /// A probe failed. The member is declared dead unless it refutes in time.
    Suspect,
    Dead,
}

/// News about one member, spread by attaching it to messages (SWIM §4.1).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Update {
    pub id: NodeId,
    /// How often `id` has refuted since it started. Of two updates, the one with the higher
    /// incarnation is newer.
    pub incarnation: u32,
    pub state: MemberState,
    /// The member that observed this itself. The more members share a suspicion, the more credible
    /// it is.
    pub by: NodeId,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Message {
    pub kind: Kind,
    /// Chosen by the sender of a `Ping` or `PingReq`; the response repeats it.
    pub number: u32,
    /// At most [`MAX_UPDATES`].
    pub updates: Vec<Update>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Kind {
    /// Requests an `Ack`.
    Ping,
    Ack,
    /// Asks the receiver to ping `target` for the sender, and to respond with `Ack` or `Nack`.
    PingReq {
        target: NodeId,
    },
    /// The target of a `PingReq` has not responded yet. Proves that the link to the sender of the
    /// `Nack` works (Lifeguard).
    Nack,
}
