//! Scenarios for a single consensus protocol.

use super::check::{Flaw, FlawLocation, MAX_NODES, Mistake, field, within};
use super::{ApiCall, FaultKind, Scenario};
use crate::protocols::{Bug, Protocol};

impl Scenario {
    /// The injected bug, if it is one of the protocol. Every build can inject it.
    #[must_use]
    pub fn protocol_bug(&self) -> Option<Bug> {
        Bug::named(self.bug.as_deref()?, self.protocol?)
    }

    /// A single protocol runs without the other parts of the product.
    pub(super) fn validate_protocol(&self) -> Result<(), Flaw> {
        let Some(protocol) = self.protocol else {
            return if self.liars.is_empty() {
                Ok(())
            } else {
                Err(field("liars", Mistake::OnlyPbft))
            };
        };

        // To tolerate f faults, PBFT needs 3f + 1 nodes, and the other protocols need 2f + 1.
        let least = if protocol == Protocol::Pbft { 4 } else { 3 };
        within("nodes", self.nodes, least, MAX_NODES)?;

        if !self.liars.is_empty() && protocol != Protocol::Pbft {
            return Err(field("liars", Mistake::OnlyPbft));
        }
        for liar in &self.liars {
            within("liars", *liar, 1, self.nodes)?;
            if self.core.contains(liar) {
                return Err(field("core", Mistake::Lies(*liar)));
            }
        }

        let has_others = self.new_members > 0
            || self.redis.is_some()
            || !self.leaderless.is_empty()
            || !self.numbered.is_empty();
        if has_others {
            return Err(field("protocol", Mistake::NotInProtocol));
        }

        if let Some(position) = self.faults.iter().position(|fault| fault.kind.needs_product()) {
            return Err(Flaw {
                location: FlawLocation::Fault(position),
                what: Mistake::NotInProtocol,
            });
        }

        let is_of_register = |call: &ApiCall| {
            matches!(
                call,
                ApiCall::Get { .. } | ApiCall::Put { .. } | ApiCall::CompareAndSet { .. }
            )
        };
        match self.operations.iter().position(|operation| !is_of_register(&operation.call)) {
            Some(position) => Err(Flaw {
                location: FlawLocation::Operation(position),
                what: Mistake::NotInProtocol,
            }),
            None => Ok(()),
        }
    }
}

impl FaultKind {
    /// Whether the fault needs the disks, connections or operators of the product.
    fn needs_product(&self) -> bool {
        matches!(
            self,
            FaultKind::FailSync { .. }
                | FaultKind::LoseLarge { .. }
                | FaultKind::SmallMtu { .. }
                | FaultKind::FullDisk { .. }
                | FaultKind::LowDisk { .. }
                | FaultKind::OldCopy { .. }
                | FaultKind::CopyDisk { .. }
                | FaultKind::Unmount { .. }
                | FaultKind::FailTables { .. }
                | FaultKind::Transfer { .. }
        )
    }
}
