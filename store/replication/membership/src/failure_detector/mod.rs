//! Failure detection: finds out which members of the cluster respond, without a leader and at a
//! constant cost per member.
//!
//! Problem: each node needs to know which others are alive, but heartbeats between all pairs cost
//! more the larger the cluster is. Idea: [`Detector`] probes one member per period, asks a few
//! others to try as well before it suspects anybody, and attaches what it learned to the messages
//! that it sends anyway. A suspected member has time to refute.
//!
//! The result is advice: it orders the replicas that a request tries, and it is shown to operators.
//! No decision about data may depend on it, because two members can disagree at any time.
//!
//! **Invariants:** a member's incarnation never falls, and only the member itself raises it; the
//! work per period does not depend on the number of members; a [`PhiThreshold`] adds suspects, but
//! changes no message and no death.
//!
//! Sources: Das, Gupta, Motivala: "SWIM: Scalable Weakly-consistent Infection-style Process Group
//! Membership Protocol" (2002); Dadgar, Phillips, Currey: "Lifeguard: Local Health Awareness for
//! More Accurate Failure Detection" (2018); Hayashibara et al.: "The φ Accrual Failure Detector"
//! (2004). `docs/internals/failure-detection.md` explains the protocol and lists the deviations.

mod arrivals;
mod detector;
mod members;
mod message;
mod phi_suspects;
mod round;
mod wire;

pub use detector::{Detector, Effect, Input, MAX_LOCAL_HEALTH, PERIOD};
pub use message::{Kind, MAX_UPDATES, MemberState, Message, Update};
pub use phi_suspects::PhiThreshold;
