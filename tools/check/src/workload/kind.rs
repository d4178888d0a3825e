//! The names of the workloads.

use std::fmt;
use std::str::FromStr;

#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Debug)]
pub enum Workload {
    /// Transfers between accounts keep the total.
    Bank,
    /// Each read of a counter is between the minimum and maximum possible value.
    CounterBounds,
    /// An added element stays in the set.
    SetFull,
}

impl Workload {
    pub const ALL: [Workload; 3] = [Workload::Bank, Workload::CounterBounds, Workload::SetFull];

    /// The name on the command line.
    pub fn name(self) -> &'static str {
        match self {
            Workload::Bank => "bank",
            Workload::CounterBounds => "counter-bounds",
            Workload::SetFull => "set-full",
        }
    }
}

impl fmt::Display for Workload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

/// An unknown workload name.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("there is no workload named {given:?}; the workloads are {}", Workload::ALL.map(Workload::name).join(", "))]
pub struct NoSuchWorkload {
    pub given: String,
}

impl FromStr for Workload {
    type Err = NoSuchWorkload;

    fn from_str(given: &str) -> Result<Self, NoSuchWorkload> {
        let kind = Workload::ALL.into_iter().find(|kind| kind.name() == given);
        kind.ok_or_else(|| NoSuchWorkload { given: given.to_owned() })
    }
}

#[cfg(test)]
mod tests {
    use super::Workload;

    #[test]
    fn each_name_is_read_back() {
        for kind in Workload::ALL {
            assert_eq!(kind.name().parse(), Ok(kind));
        }
        assert!("kafka".parse::<Workload>().unwrap_err().to_string().contains("set-full"));
    }
}
