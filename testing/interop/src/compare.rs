//! `cargo xtask compare`: compares etcd and Quorate, and writes the results as Markdown.
//!
//! **Problem.** Measurements from two machines, or from one machine at different times, do not compare two programs.
//! **Idea.** Three servers of each run on this machine in turn, never at the same time, and each round starts with the
//! other system. Both get the same load from the same generator. The page compares medians over the rounds, and also
//! server CPU time per operation, which other work on the machine affects least. The first argument selects what to
//! measure besides the usual loads; see `scale`.

mod bound;
mod goals;
mod scale;

use crate::cluster::empty_dir;
use crate::etcd::{self, Binaries, Servers, System};
use serde_json::Value;
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::Duration;
use xtask::steps;

const NODES: usize = 3;
const VALUE_BYTES: &str = "256";
const WORKLOADS: [&str; 2] = ["put", "get"];
const MEMORY_KEYS: &str = "1000000";
/// The leader is killed this long after the load has started, which continues for `OUTAGE_LOAD`.
const OUTAGE_AFTER: Duration = Duration::from_secs(3);
const OUTAGE_LOAD: &str = "12s";

const USAGE: &str = "cargo xtask compare [loads|watch|leases|keys|check-perf] [options]
  loads             writes and reads on three nodes of each
  watch             latency from a write to its watchers (--watchers N, 1000; --rate N writes per second, 50)
  leases            continuous renewal of leases (--leases N, 100000)
  keys              one node with many keys: loading, memory, restart, counting, paging (--keys N, 10000000)
  check-perf        etcdctl's own check of a cluster (--load s|m|l|xl, l)
  bound             the time that no replicated write can beat: one sync and two messages
options:
  --rounds N        rounds for each system (3)
  --seconds N       duration of each load (5)
  --memory          also write a million keys and measure memory
  --outage          also kill the leader under load and measure the longest gap between writes
  --only etcd|quorate
  --binary FILE     use this binary instead of building one
  --baseline FILE   also measure this older binary
  --out FILE        write the Markdown to FILE instead of printing it";

struct Options {
    what: What,
    scale: scale::Options,
    rounds: usize,
    seconds: String,
    memory: bool,
    outage: bool,
    subjects: Vec<Subject>,
    binary: Option<PathBuf>,
    baseline: Option<PathBuf>,
    out: Option<PathBuf>,
}

/// What to measure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum What {
    Loads,
    Watch,
    Leases,
    Keys,
    CheckPerf,
    Bound,
}

/// A column of the results.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Subject {
    Etcd,
    /// An older version of Quorate.
    Baseline,
    Quorate,
}

/// Name of a measurement: workload, shape and unit.
type Name = (&'static str, String, &'static str);

/// All measurements.
#[derive(Default)]
struct Figures {
    /// The names in the order of the first measurements.
    names: Vec<Name>,
    values: BTreeMap<(Subject, Name), Vec<f64>>,
}

impl Figures {
    fn add(&mut self, subject: Subject, name: Name, value: f64) {
        if !self.names.contains(&name) {
            self.names.push(name.clone());
        }
        self.values.entry((subject, name)).or_default().push(value);
    }

    fn median(&self, subject: Subject, name: &Name) -> Option<f64> {
        self.values.get(&(subject, name.clone())).map(|values| median(values))
    }
}

/// Runs the comparison.
///
/// # Errors
/// If something could not be built, fetched, started or measured.
pub fn run(root: &Path, arguments: &[String]) -> Result<(), String> {
    let options = parse(arguments)?;
    let dir = root.join("target/compare");
    if options.what == What::Bound {
        empty_dir(&dir)?;
        println!("{}", bound::measure(&dir)?);
        empty_dir(&dir)?;
        return Ok(());
    }
    let quorate = match &options.binary {
        Some(binary) => binary.clone(),
        None => build(root)?,
    };
    let etcd = etcd::fetch(root)?;
    let baseline = options.baseline.clone().unwrap_or_else(|| quorate.clone());
    let old = Binaries { etcd: etcd.clone(), quorate: baseline };
    let binaries = Binaries { etcd, quorate };
    let (mut figures, mut printed, mut bounds) = (Figures::default(), String::new(), Vec::new());
    for round in 0..options.rounds {
        let mut subjects = options.subjects.clone();
        subjects.rotate_left(round % options.subjects.len());
        for subject in subjects {
            eprintln!("round {} of {}: {subject:?}", round + 1, options.rounds);
            let servers = if subject == Subject::Baseline { &old } else { &binaries };
            let system = if subject == Subject::Etcd { System::Etcd } else { System::Quorate };
            let setup = Setup { subject, system, binaries: servers, generator: &binaries.quorate, dir: &dir };
            match options.what {
                What::Loads => measure_usual(&setup, &options, round == 0, &mut figures)?,
                What::Watch => scale::watch(&setup, &options, &mut figures)?,
                What::Leases => scale::leases(&setup, &options, &mut figures)?,
                What::Keys => scale::keys(&setup, &options, &mut figures)?,
                What::CheckPerf => printed += &scale::check_perf(&setup, &options)?,
                What::Bound => unreachable!("it needs no servers"),
            }
        }
        bounds.push(bound::measure(&dir)?);
    }
    // The data may be tens of gigabytes.
    empty_dir(&dir)?;
    let page = match options.what {
        What::CheckPerf => printed,
        What::Loads => render(&options, &figures) + &goals::table(&figures, &bounds),
        _ => render(&options, &figures),
    };
    match &options.out {
        Some(file) => {
            std::fs::write(file, page).map_err(|source| format!("cannot write {}: {source}", file.display()))
        }
        None => {
            print!("{page}");
            Ok(())
        }
    }
}

/// How to measure a subject.
struct Setup<'a> {
    subject: Subject,
    system: System,
    /// The binaries of the servers.
    binaries: &'a Binaries,
    /// The binary that generates the load for all of them.
    generator: &'a Path,
    dir: &'a Path,
}

impl Setup<'_> {
    fn start(&self) -> Result<Servers, String> {
        Servers::start(self.system, self.binaries, self.dir, NODES)
    }
}

fn measure_usual(
    setup: &Setup<'_>,
    options: &Options,
    is_first: bool,
    figures: &mut Figures,
) -> Result<(), String> {
    measure_loads(setup, options, figures)?;
    if options.outage {
        measure_outage(setup, figures)?;
    }
    if options.memory && is_first {
        measure_memory(setup, figures)?;
    }
    Ok(())
}

fn parse(arguments: &[String]) -> Result<Options, String> {
    let mut options = Options {
        what: What::Loads,
        scale: scale::Options::default(),
        rounds: 3,
        seconds: "5s".to_owned(),
        memory: false,
        outage: false,
        subjects: vec![Subject::Etcd, Subject::Quorate],
        binary: None,
        baseline: None,
        out: None,
    };
    let mut arguments = arguments.iter().peekable();
    if let Some(what) = arguments.next_if(|first| !first.starts_with("--")) {
        options.what = what_is(what)?;
    }
    while let Some(argument) = arguments.next() {
        let mut value = || arguments.next().ok_or_else(|| format!("{argument} needs a value\n{USAGE}"));
        let number = |text: &String| match text.parse::<usize>() {
            Ok(number) if number > 0 => Ok(number),
            _ => Err(format!("{argument} must be a number from 1")),
        };
        match argument.as_str() {
            "--rounds" => options.rounds = number(value()?)?,
            "--seconds" => options.seconds = format!("{}s", number(value()?)?),
            "--watchers" => options.scale.watchers = number(value()?)?,
            "--rate" => options.scale.rate = number(value()?)?,
            "--leases" => options.scale.leases = number(value()?)?,
            "--keys" => options.scale.keys = number(value()?)?,
            "--load" => options.scale.load.clone_from(value()?),
            "--memory" => options.memory = true,
            "--outage" => options.outage = true,
            "--binary" => options.binary = Some(value()?.into()),
            "--baseline" => {
                options.baseline = Some(value()?.into());
                options.subjects.insert(1, Subject::Baseline);
            }
            "--out" => options.out = Some(value()?.into()),
            "--only" => {
                options.subjects = match value()?.as_str() {
                    "etcd" => vec![Subject::Etcd],
                    "quorate" => vec![Subject::Quorate],
                    other => return Err(format!("{other:?} must be etcd or quorate")),
                }
            }
            other => return Err(format!("unknown option {other:?}\n{USAGE}")),
        }
    }
    Ok(options)
}

fn what_is(name: &str) -> Result<What, String> {
    match name {
        "loads" => Ok(What::Loads),
        "watch" => Ok(What::Watch),
        "leases" => Ok(What::Leases),
        "keys" => Ok(What::Keys),
        "check-perf" => Ok(What::CheckPerf),
        "bound" => Ok(What::Bound),
        other => Err(format!("there is no measurement named {other:?}\n{USAGE}")),
    }
}

/// Builds the binary with the profile for releases and measurements.
///
/// # Errors
/// If it does not compile.
pub fn build(root: &Path) -> Result<PathBuf, String> {
    steps::cargo(
        root,
        &["build", "--locked", "--profile", "dist", "--package", "quorate-cli", "--bin", "quorate"],
        &[],
    )?;
    let target = std::env::var_os("CARGO_TARGET_DIR").map_or_else(|| root.join("target"), PathBuf::from);
    Ok(root.join(target).join("dist/quorate"))
}

fn measure_loads(setup: &Setup<'_>, options: &Options, figures: &mut Figures) -> Result<(), String> {
    let servers = setup.start()?;
    // A request takes a different path at the leader than at a follower. So a single connection must not use a random
    // server.
    let ([leader, follower], all) = (servers.leader_and_follower(setup.generator)?, servers.endpoints());
    let shapes = [
        (("1", "1"), &leader, ", leader"),
        (("1", "1"), &follower, ", follower"),
        (("8", "1"), &all, ""),
        (("16", "16"), &all, ""),
    ];
    for workload in WORKLOADS {
        for ((connections, in_flight), endpoints, place) in shapes {
            let shape = ["--connections", connections, "--in-flight", in_flight];
            let pids = servers.pids();
            let rest = ["--duration", &options.seconds, "--server-pids", &pids];
            let report = finish(bench(setup.generator, endpoints, workload, &[&shape[..], &rest].concat())?)?;
            let shape = format!("{connections} × {in_flight}{place}");
            let values = [
                ("per second", &report["per_second"]),
                ("p50 µs", &report["latency"]["p50_us"]),
                ("p99 µs", &report["latency"]["p99_us"]),
                ("server CPU µs", &report["server"]["cpu_us_per_op"]),
                ("generator CPU µs", &report["client_cpu_us_per_op"]),
            ];
            for (name, value) in values {
                let value = value.as_f64().ok_or_else(|| format!("the report has no {name}"))?;
                figures.add(setup.subject, (workload, shape.clone(), name), value);
            }
            if report["errors"] != serde_json::json!({}) {
                eprintln!("{:?}, {workload} {shape}: errors {}", setup.subject, report["errors"]);
            }
        }
    }
    Ok(())
}

fn measure_outage(setup: &Setup<'_>, figures: &mut Figures) -> Result<(), String> {
    let mut servers = setup.start()?;
    let load = ["--connections", "8", "--in-flight", "1", "--timeout", "1s", "--duration", OUTAGE_LOAD];
    let running = bench(setup.generator, &servers.endpoints(), "put", &load)?;
    thread::sleep(OUTAGE_AFTER);
    let killed = servers.kill_leader(setup.generator);
    let report = finish(running)?;
    killed?;
    let gap = report["longest_gap_ms"].as_f64().ok_or("the report has no gap")?;
    figures.add(setup.subject, ("put, leader killed", "8 × 1".to_owned(), "longest gap ms"), gap);
    Ok(())
}

fn measure_memory(setup: &Setup<'_>, figures: &mut Figures) -> Result<(), String> {
    let servers = setup.start()?;
    let pids = servers.pids();
    let load = [
        "--server-pids",
        &pids,
        "--count",
        MEMORY_KEYS,
        "--keys",
        MEMORY_KEYS,
        "--distribution",
        "sequential",
    ];
    let report = finish(bench(setup.generator, &servers.endpoints(), "put", &load)?)?;
    let rss = report["server"]["rss_bytes"].as_array().ok_or("the report has no memory")?;
    let mib = rss.iter().filter_map(Value::as_f64).sum::<f64>() / NODES as f64 / f64::from(1 << 20);
    let what = "put, a million keys";
    figures.add(setup.subject, (what, String::new(), "RSS MiB per node"), mib);
    let rate = report["per_second"].as_f64().ok_or("the report has no rate")?;
    figures.add(setup.subject, (what, String::new(), "per second"), rate);
    Ok(())
}

/// Starts the load generator.
fn bench(quorate: &Path, endpoints: &str, workload: &str, arguments: &[&str]) -> Result<Child, String> {
    let mut command = Command::new(quorate);
    command.args(["bench", workload, "--json", "--value-size", VALUE_BYTES, "--endpoints", endpoints]);
    command.args(arguments).stdout(Stdio::piped());
    command.spawn().map_err(|source| format!("cannot run {}: {source}", quorate.display()))
}

fn finish(bench: Child) -> Result<Value, String> {
    let output =
        bench.wait_with_output().map_err(|source| format!("cannot wait for the load generator: {source}"))?;
    if !output.status.success() {
        return Err("the load generator failed; see its output above".to_owned());
    }
    serde_json::from_slice(&output.stdout)
        .map_err(|source| format!("invalid report of the load generator: {source}"))
}

fn render(options: &Options, figures: &Figures) -> String {
    let mut page = String::new();
    let mut line = |text: String| writeln!(page, "{text}").expect("a String takes everything");
    let nodes = if options.what == What::Keys { "One node" } else { "Three nodes" };
    line(format!(
        "{nodes} on one machine, values of {VALUE_BYTES} bytes, medians of {} rounds of {} each. etcd is {}.\n",
        options.rounds,
        options.seconds,
        etcd::PACKAGE.rsplit("==").next().unwrap_or_default(),
    ));
    let has_baseline = options.subjects.contains(&Subject::Baseline);
    let (title, rule) = if has_baseline { ("before | ", "---:|") } else { ("", "") };
    line(format!("| load | connections × in flight | | etcd | {title}Quorate | Quorate / etcd |"));
    line(format!("|---|---|---|---:|{rule}---:|---:|"));
    for name in &figures.names {
        let of = |subject| figures.median(subject, name);
        let cell = |subject| of(subject).map_or_else(String::new, readable);
        let before = if has_baseline { cell(Subject::Baseline) + " | " } else { String::new() };
        let both = of(Subject::Etcd).zip(of(Subject::Quorate));
        let ratio = both.map_or_else(String::new, |(etcd, quorate)| readable_ratio(quorate / etcd));
        line(format!(
            "| {} | {} | {} | {} | {before}{} | {ratio} |",
            name.0,
            name.1,
            name.2,
            cell(Subject::Etcd),
            cell(Subject::Quorate)
        ));
    }
    page
}

/// The median of at least one value.
pub fn median(values: &[f64]) -> f64 {
    let mut sorted = values.to_vec();
    sorted.sort_by(f64::total_cmp);
    let middle = sorted.len() / 2;
    if sorted.len() % 2 == 1 { sorted[middle] } else { (sorted[middle - 1] + sorted[middle]) / 2.0 }
}

/// At least two significant digits.
pub fn readable_ratio(ratio: f64) -> String {
    if ratio < 0.1 { format!("{ratio:.4}") } else { format!("{ratio:.2}") }
}

fn readable(value: f64) -> String {
    if value < 100.0 { format!("{value:.1}") } else { format!("{value:.0}") }
}

#[cfg(test)]
mod tests {
    use super::{Figures, Subject, median, parse, render};

    #[test]
    fn medians() {
        let check =
            |values: &[f64], expect: f64| assert!((median(values) - expect).abs() < 1e-9, "{values:?}");
        check(&[3.0], 3.0);
        check(&[9.0, 1.0, 5.0], 5.0);
        check(&[4.0, 1.0, 2.0, 9.0], 3.0);
    }

    #[test]
    fn a_ratio_needs_both_systems() {
        let options = parse(&["--rounds".to_owned(), "1".to_owned()]).expect("well-formed");
        let name = ("put", "1 × 1".to_owned(), "per second");
        let mut figures = Figures::default();
        figures.add(Subject::Etcd, name.clone(), 100.0);
        assert!(render(&options, &figures).contains("| put | 1 × 1 | per second | 100 |  |  |"));
        figures.add(Subject::Quorate, name, 250.0);
        assert!(render(&options, &figures).contains("| put | 1 × 1 | per second | 100 | 250 | 2.50 |"));
    }

    #[test]
    fn invalid_options_are_reported() {
        let check = |arguments: &[&str]| {
            let arguments: Vec<String> = arguments.iter().map(ToString::to_string).collect();
            parse(&arguments).err().expect("it is wrong")
        };
        assert!(check(&["--rounds"]).contains("needs a value"));
        assert!(check(&["--rounds", "0"]).contains("a number from 1"));
        assert!(check(&["--only", "redis"]).contains("must be etcd"));
        assert!(check(&["--fast"]).contains("--seconds"));
        assert!(check(&["everything"]).contains("check-perf"));
        assert!(check(&["keys", "--keys", "0"]).contains("a number from 1"));
    }
}
