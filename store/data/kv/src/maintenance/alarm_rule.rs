//! Rejects commands because of alarms, and raises and ends alarms.
//!
//! Log entries create and delete the rows of alarms, so all replicas reject the same entries. The
//! system ends only the alarms that it raised for lack of space itself. An alarm that an operator
//! raised or took over stays until it is disarmed.

use crate::maintenance::quota::growth_len_bytes;
use crate::requests::alarm::{Alarm, AlarmCommand, AlarmKind, RaisedBy};
use crate::requests::request::{Command, Outcome, Refusal};
use crate::tables::alarm_rows::Alarms;
use crate::tables::staged_rows::StagedRows;

pub const ALARMS_MAX: usize = 1024;

impl Alarms {
    /// Checks whether an active alarm forbids the command.
    pub(crate) fn admit(&self, command: &Command) -> Result<(), Refusal> {
        if self.len() == 0 {
            Ok(())
        } else if self.has(AlarmKind::Corrupt) && writes(command) {
            Err(Refusal::Corrupt)
        } else if self.has(AlarmKind::NoSpace) && growth_len_bytes(command) > 0 {
            Err(Refusal::NoSpace)
        } else {
            Ok(())
        }
    }

    pub(crate) fn apply(
        &mut self,
        rows: &mut StagedRows,
        command: AlarmCommand,
    ) -> Result<Outcome, Refusal> {
        let mut alarms = Vec::new();
        match command {
            AlarmCommand::Raise { alarm, by } => {
                let stands = self.raised_by(alarm);
                if stands.is_none() && self.len() >= ALARMS_MAX {
                    return Err(Refusal::TooManyAlarms);
                }
                if stands
                    .is_none_or(|stands| stands == RaisedBy::System && by == RaisedBy::Operator)
                {
                    self.set(rows, alarm, Some(by));
                }
                alarms.push(alarm);
            }
            AlarmCommand::Disarm { alarm } if self.raised_by(alarm).is_some() => alarms.push(alarm),
            AlarmCommand::Disarm { .. } => {}
            AlarmCommand::Clear => {
                let is_cleared = |(alarm, by): &(Alarm, RaisedBy)| {
                    alarm.kind == AlarmKind::NoSpace && *by == RaisedBy::System
                };
                alarms.extend(self.iter().filter(is_cleared).map(|(alarm, _)| alarm));
            }
        }
        if !matches!(command, AlarmCommand::Raise { .. }) {
            alarms.iter().for_each(|alarm| self.set(rows, *alarm, None));
        }
        Ok(Outcome::Alarms { alarms })
    }
}

/// Whether a store with different replicas rejects the command.
fn writes(command: &Command) -> bool {
    matches!(
        command,
        Command::Put(_)
            | Command::Delete(_)
            | Command::Txn(_)
            | Command::Copy(_)
            | Command::Merge { .. }
            | Command::Compact { .. }
            | Command::LeaseGrant { .. }
            | Command::LeaseRevoke { .. }
            | Command::LeaseExpire { .. }
    )
}
