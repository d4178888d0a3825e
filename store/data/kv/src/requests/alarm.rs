//! Alarms, and the commands that change them. `alarm_rows` stores them, and `alarm_rule` applies
//! them.

use quorate_types::NodeId;

/// The problem that an alarm reports.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum AlarmKind {
    /// There is no space left. Requests that make the store grow are rejected; deletions,
    /// compactions and reads still work.
    NoSpace,
    /// Replicas have different data. All writes are rejected.
    Corrupt,
}

/// An alarm. Ordered by kind, then member.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Alarm {
    pub kind: AlarmKind,
    /// The affected member, or any number that an operator chose.
    pub member: NodeId,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RaisedBy {
    /// An operator, with a request. The alarm stays until it is disarmed.
    Operator,
    /// The system, because of the quota. The alarm ends when there is space again.
    System,
}

/// A change of the alarms. Raising an active alarm and ending an inactive one change nothing.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum AlarmCommand {
    /// Raises an alarm. An operator can take over one that the system raised.
    Raise { alarm: Alarm, by: RaisedBy },
    /// Ends an alarm, regardless of who raised it.
    Disarm { alarm: Alarm },
    /// Ends all alarms for lack of space that the system raised.
    Clear,
}
