//! Options for random scenarios.

use clap::builder::{PossibleValuesParser, TypedValueParser};
use quorate_command::failure::Failure;
use quorate_sim::Scenario;
use quorate_sim::bugs;
use quorate_sim::draw::{DrawOptions, FaultClass, Feature, Workload, draw};
use quorate_sim::protocols::Protocol;
use quorate_sim::run::can_run;
use quorate_sim::scenario::MAX_NODES;
use std::collections::BTreeSet;
use std::ops::Range;

/// These options are about parts of the product that a single protocol does not have.
const PRODUCT_ONLY: [&str; 13] = [
    "plain",
    "workers",
    "backup",
    "repair",
    "recover",
    "splits",
    "jobs",
    "healing",
    "new_members",
    "redis",
    "leaderless",
    "sharded",
    "workload",
];
const ALL: &str = "all";
const NONE: &str = "none";

const FEATURES: &str =
    "Features (a run has all that are named; if none is named, its seed draws some)";

#[derive(clap::Args, Debug)]
pub(super) struct Drawn {
    /// Number of nodes [default: random]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..=MAX_NODES))]
    nodes: Option<u64>,
    /// Number of additional hosts that can become members [default: random]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(0..=MAX_NODES / 2))]
    new_members: Option<u64>,
    /// Run only this consensus protocol, with clients that use registers [default: the whole
    /// product]
    #[arg(long, value_name = "NAME", value_parser = protocol(), conflicts_with_all = PRODUCT_ONLY)]
    protocol: Option<Protocol>,
    /// Number of nodes that lie, with --protocol pbft [default: random, less than a third]
    #[arg(long, value_name = "N", requires = "protocol", value_parser = clap::value_parser!(u64).range(0..MAX_NODES))]
    liars: Option<u64>,
    /// Whether to simulate Redis clients instead of etcd clients [default: depends on --workload]
    #[arg(long, value_name = "BOOL")]
    redis: Option<bool>,
    /// Whether the cluster also has causal or eventual keyspaces [default: random]
    #[arg(long, value_name = "BOOL")]
    leaderless: Option<bool>,
    /// Whether eventual keyspaces and linearizable Redis data are sharded [default: random]
    #[arg(long, value_name = "BOOL")]
    sharded: Option<bool>,
    /// Inject only these kinds of faults: crash,partition,…, or `none` [default: all]
    #[arg(long, value_name = "KINDS", value_delimiter = ',')]
    faults: Option<Vec<String>>,
    /// Run only these workloads: register,locks,…, or `none` [default: all]
    #[arg(long, value_name = "KINDS", value_delimiter = ',')]
    workload: Option<Vec<String>>,
    /// Inject a known bug, which the simulator should find. Bugs of the product, unlike those of a
    /// --protocol, need a build that has them: `cargo xtask sim --inject-bug BUG`
    #[arg(long, value_name = "BUG")]
    inject_bug: Option<String>,
    /// Back up continuously to a bucket that fails, and restore moments from it
    #[arg(long, help_heading = FEATURES)]
    backup: bool,
    /// Damage, empty, roll back and clone the disks of any nodes. All must work again without an
    /// operator
    #[arg(long, help_heading = FEATURES)]
    healing: bool,
    /// Convert and copy keyspaces, replace members, and cancel such jobs while clients work
    #[arg(long, help_heading = FEATURES)]
    jobs: bool,
    /// Give the nodes unequal numbers of workers, as on machines with 2 to 16 cores
    #[arg(long, help_heading = FEATURES)]
    workers: bool,
    /// Lose two of five nodes or three of seven, and recover their shards by force
    #[arg(long, help_heading = FEATURES)]
    recover: bool,
    /// Silence a member for so long that it is marked as dead, and its shards move
    #[arg(long, help_heading = FEATURES)]
    repair: bool,
    /// Split the shards of a Redis keyspace while its clients work
    #[arg(long, help_heading = FEATURES)]
    splits: bool,
    /// Run without any of these features
    #[arg(long, help_heading = FEATURES, conflicts_with_all = Feature::ALL.map(Feature::name))]
    plain: bool,
}

impl Drawn {
    /// The name of the bug to inject.
    pub(super) fn bug(&self) -> Option<&str> {
        self.inject_bug.as_deref()
    }

    /// The function that draws the scenario of a seed, after checking the options.
    pub(super) fn scenarios(&self) -> Result<impl Fn(u64) -> Scenario + Sync + use<>, Failure> {
        let options = self.options()?;
        let bug = self.with_bug(draw(0, &options))?.bug;
        Ok(move |seed| Scenario { bug: bug.clone(), ..draw(seed, &options) })
    }

    /// The scenario with the requested bug, if this build can inject it.
    pub(super) fn with_bug(&self, mut scenario: Scenario) -> Result<Scenario, Failure> {
        if let Some(name) = &self.inject_bug {
            scenario.bug = Some(name.clone());
            // The product's bugs include those of its Raft core.
            let is_of_product = scenario.protocol.is_none_or(|protocol| protocol == Protocol::Raft);
            if scenario.protocol_bug().is_none() && !(is_of_product && bugs::named(name).is_some())
            {
                let what = format!("there is no bug named \"{name}\"{}", hint(name));
                return Err(Failure::BadInput(what));
            }
        }
        match &scenario.bug {
            Some(name) if !can_run(&scenario) => Err(Failure::BadInput(format!(
                "this build cannot inject bugs; run `cargo xtask sim --inject-bug {name}`"
            ))),
            _ => Ok(scenario),
        }
    }

    fn options(&self) -> Result<DrawOptions, Failure> {
        let faults = chosen(self.faults.as_deref(), &FaultClass::ALL, FaultClass::named, "fault")?;
        if let (Some(protocol), Some(_)) = (self.protocol, &self.faults)
            && let Some(fault) = faults
                .iter()
                .find(|fault| fault.needs_product() && faults.len() < FaultClass::ALL.len())
        {
            let what =
                format!("--protocol {} has no fault named \"{}\"", protocol.name(), fault.name());
            return Err(Failure::BadInput(what));
        }

        if let (Some(protocol), Some(liars)) = (self.protocol, self.liars)
            && protocol != Protocol::Pbft
            && liars > 0
        {
            let what = format!(
                "{} does not tolerate nodes that lie; use --protocol pbft",
                protocol.title()
            );
            return Err(Failure::BadInput(what));
        }

        let workloads =
            chosen(self.workload.as_deref(), &Workload::ALL, Workload::named, "workload")?;
        let &Drawn { nodes, new_members, redis, leaderless, sharded, protocol, liars, .. } = self;

        let least = match protocol {
            None => 1,
            Some(Protocol::Pbft) => 4,
            Some(_) => 3,
        };
        if nodes.is_some_and(|nodes| nodes < least) {
            return Err(Failure::BadInput(format!("this protocol needs at least {least} nodes")));
        }

        let options = DrawOptions {
            nodes,
            new_members,
            redis,
            leaderless,
            sharded,
            ..DrawOptions::default()
        };
        let features = self.features();
        for feature in features.iter().flatten() {
            if let Some(need) = feature.unmet_need(&options) {
                return Err(Failure::BadInput(format!("--{} needs {need}", feature.name())));
            }
        }
        Ok(DrawOptions { features, faults, workloads, protocol, liars, ..options })
    }

    /// `None` if each seed draws its own.
    pub(super) fn features(&self) -> Option<BTreeSet<Feature>> {
        let is_named = |feature: &Feature| match feature {
            Feature::Backup => self.backup,
            Feature::Healing => self.healing,
            Feature::Jobs => self.jobs,
            Feature::Workers => self.workers,
            Feature::Recover => self.recover,
            Feature::Repair => self.repair,
            Feature::Splits => self.splits,
        };
        let named: BTreeSet<Feature> = Feature::ALL.into_iter().filter(is_named).collect();

        (self.plain || !named.is_empty()).then_some(named)
    }

    /// The arguments that run this seed again.
    pub(super) fn again(&self, seed: u64) -> String {
        let mut again = format!("--seed {seed}");
        if let Some(protocol) = self.protocol {
            again += &format!(" --protocol {}", protocol.name());
        }
        if let Some(liars) = self.liars {
            again += &format!(" --liars {liars}");
        }
        if let Some(nodes) = self.nodes {
            again += &format!(" --nodes {nodes}");
        }
        if let Some(new_members) = self.new_members {
            again += &format!(" --new-members {new_members}");
        }
        let switches = [
            ("--redis", self.redis),
            ("--leaderless", self.leaderless),
            ("--sharded", self.sharded),
        ];
        for (flag, requested) in switches {
            if let Some(requested) = requested {
                again += &format!(" {flag} {requested}");
            }
        }
        for feature in self.features().into_iter().flatten() {
            again += &format!(" --{}", feature.name());
        }
        if self.plain {
            again += " --plain";
        }
        for (flag, names) in [("--faults", &self.faults), ("--workload", &self.workload)] {
            if let Some(names) = names {
                again += &format!(" {flag} {}", names.join(","));
            }
        }
        if let Some(bug) = &self.inject_bug {
            again += &format!(" --inject-bug {bug}");
        }
        again
    }
}

/// The command with these arguments. With an injected bug, it is the one that builds Quorate with
/// such bugs.
pub(super) fn command(arguments: &str, scenario: &Scenario) -> String {
    match &scenario.bug {
        None => format!("quorate sim {arguments}"),
        Some(bug) if scenario.protocol_bug().is_some() => {
            match arguments.contains("--inject-bug") {
                true => format!("quorate sim {arguments}"),
                false => format!("quorate sim {arguments} --inject-bug {bug}"),
            }
        }
        Some(_) if arguments.contains("--inject-bug") => format!("cargo xtask sim {arguments}"),
        Some(bug) => format!("cargo xtask sim {arguments} --inject-bug {bug}"),
    }
}

fn protocol() -> impl TypedValueParser<Value = Protocol> {
    let names = Protocol::ALL.map(Protocol::name);
    PossibleValuesParser::new(names)
        .map(|name| Protocol::named(&name).expect("clap accepts only these names"))
}

/// Where a bug is, if another protocol has it.
fn hint(name: &str) -> String {
    let other = Protocol::ALL
        .into_iter()
        .find(|protocol| quorate_sim::protocols::Bug::named(name, *protocol).is_some());
    match other {
        Some(protocol) => format!(" here; use --protocol {}", protocol.name()),
        None if bugs::named(name).is_some() => " here; leave --protocol out".to_owned(),
        None => "; `quorate sim --list` shows all names".to_owned(),
    }
}

fn chosen<T: Copy + Ord>(
    names: Option<&[String]>,
    all: &[T],
    named: fn(&str) -> Option<T>,
    what: &str,
) -> Result<BTreeSet<T>, Failure> {
    let mut chosen = BTreeSet::new();
    for name in names.unwrap_or(&[ALL.to_owned()]).iter().map(|name| name.trim()) {
        match (name, named(name)) {
            (ALL, _) => chosen.extend(all),
            (NONE, _) => {}
            (_, Some(one)) => drop(chosen.insert(one)),
            (_, None) => {
                let what = format!(
                    "there is no {what} named \"{name}\"; `quorate sim --list` shows all names"
                );
                return Err(Failure::BadInput(what));
            }
        }
    }
    Ok(chosen)
}

/// `A..B`, or one seed.
pub(super) fn seeds(text: &str) -> Result<Range<u64>, &'static str> {
    let number = |text: &str| text.trim().parse::<u64>();
    let bad = "use two numbers such as 0..1000";
    let (first, end) = text.split_once("..").ok_or(bad)?;
    let first = number(first).map_err(|_| bad)?;
    let end = number(end).map_err(|_| bad)?;
    if first < end {
        Ok(first..end)
    } else {
        Err("the second number must be larger than the first")
    }
}

#[cfg(test)]
mod tests {
    use super::{chosen, seeds};
    use quorate_sim::draw::FaultClass;

    #[test]
    fn ranges_of_seeds_hold_at_least_one() {
        assert_eq!(seeds("3..10"), Ok(3..10));
        assert_eq!(seeds("0..18446744073709551615"), Ok(0..u64::MAX));
        for bad in ["3", "3..", "..3", "3..3", "4..3", "a..b", "-1..3"] {
            assert!(seeds(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn kinds_are_chosen_by_name() {
        let check = |names: Option<&[&str]>, expect: Option<usize>| {
            let names: Option<Vec<String>> =
                names.map(|names| names.iter().map(|name| (*name).to_owned()).collect());
            let found = chosen(names.as_deref(), &FaultClass::ALL, FaultClass::named, "fault");
            assert_eq!(found.map(|found| found.len()).ok(), expect, "{names:?}");
        };
        check(None, Some(FaultClass::ALL.len()));
        check(Some(&["all"]), Some(FaultClass::ALL.len()));
        check(Some(&["none"]), Some(0));
        check(Some(&["crash", " pause", "crash"]), Some(2));
        check(Some(&["crash", "fire"]), None);
    }
}
