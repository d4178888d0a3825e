//! Decides whether what the nodes use keeps growing in a long game day. `long_form.py` takes the
//! samples.
//!
//! **Problem.** A healthy series is not flat. It rises during warm-up, falls with each compaction
//! or restart, and steps up when its node becomes a leader. **Idea.** Skip the warm-up, divide the
//! rest into four windows, and compare their medians. A median ignores spikes and a sawtooth that
//! is shorter than a window. One or two steps cannot lift each window above the one before it.
//!
//! A replica that moves to a node is no leak, but its step can complete a rise that is otherwise
//! noise. So only the samples with the node's usual number of replicas are compared. That can
//! shorten a series, so the caller must also judge the sum of all nodes, which no move changes.
//!
//! A restart hides a leak. So the caller must also judge a node that never restarts.

use std::collections::BTreeMap;

/// The argument with which this program judges a file of samples.
pub const FLAG: &str = "--trends";
/// The first columns.
const KEYS: [&str; 3] = ["seconds", "node", "replicas"];
/// The other columns. They are empty if there is no value. CPU time has the largest tolerance,
/// because it depends on what else the computer does.
const METRICS: [(&str, Tolerance); 5] = [
    ("disk_mib", Tolerance { share: 0.05, amount: 16.0 }),
    ("memory_mib", Tolerance { share: 0.05, amount: 4.0 }),
    ("threads", Tolerance { share: 0.0, amount: 2.0 }),
    ("open_files", Tolerance { share: 0.05, amount: 4.0 }),
    ("cpu_ms_per_s", Tolerance { share: 0.25, amount: 0.0 }),
];
/// The warm-up is a quarter of the series, but at least this long: until then, the live data grows,
/// too.
const WARM_UP_MIN_S: f64 = 300.0;
/// Each window must be longer than several rounds of compaction.
const WINDOW_MIN_S: f64 = 150.0;
const WINDOWS: usize = 4;
/// Each window must add this share of the tolerance. Less is noise.
const STEP_SHARE: f64 = 1.0 / 6.0;

/// How much a series may rise from the first window to the last.
#[derive(Clone, Copy)]
struct Tolerance {
    /// The relative tolerance, as a share of the first window's median.
    share: f64,
    /// The absolute tolerance, which is added to the relative one.
    amount: f64,
}

#[derive(Clone, Copy)]
struct Sample {
    at_s: f64,
    /// How many replicas the node has of the shards that can move.
    replicas: u32,
    value: f64,
}

#[derive(Clone, Copy, PartialEq, Debug)]
enum Trend {
    TooShort,
    /// With the medians of the windows.
    Steady([f64; WINDOWS]),
    Growing([f64; WINDOWS]),
}

/// Prints one line for each node and metric of a CSV file: its name, its trend, and the medians of
/// its windows.
///
/// # Errors
/// If the file cannot be read, or has other columns.
pub fn run(file: &str) -> Result<(), String> {
    let text =
        std::fs::read_to_string(file).map_err(|source| format!("cannot read {file}: {source}"))?;
    let all = parse(&text).map_err(|reason| format!("{file}: {reason}"))?;

    for ((node, metric), series) in all {
        let (name, tolerance) = METRICS[metric];
        match trend(&series, tolerance) {
            Trend::TooShort => {}
            Trend::Steady(medians) => println!("{node} {name} is steady: {medians:.0?}"),
            Trend::Growing(medians) => println!("{node} {name} keeps growing: {medians:.0?}"),
        }
    }
    Ok(())
}

/// Returns the series of each node and index into [`METRICS`].
fn parse(text: &str) -> Result<BTreeMap<(&str, usize), Vec<Sample>>, String> {
    let mut lines = text.lines();
    let header = format!("{},{}", KEYS.join(","), METRICS.map(|(name, _)| name).join(","));
    if lines.next() != Some(&header) {
        return Err(format!("the first line must be {header}"));
    }

    let mut all = BTreeMap::<_, Vec<_>>::new();
    for line in lines {
        let invalid = || format!("invalid line: {line}");
        let fields: Vec<&str> = line.split(',').collect();
        let [at_s, node, replicas, values @ ..] = &fields[..] else { return Err(invalid()) };
        let (Ok(at_s), Ok(replicas)) = (at_s.parse(), replicas.parse()) else {
            return Err(invalid());
        };
        if values.len() != METRICS.len() {
            return Err(invalid());
        }

        for (metric, value) in values.iter().enumerate().filter(|(_, value)| !value.is_empty()) {
            let value = value.parse().map_err(|_| invalid())?;
            all.entry((*node, metric)).or_default().push(Sample { at_s, replicas, value });
        }
    }
    Ok(all)
}

/// Judges samples, whose times must ascend.
fn trend(series: &[Sample], tolerance: Tolerance) -> Trend {
    let Some(judged) = comparable(series) else { return Trend::TooShort };
    let window =
        |at: usize| &judged[at * judged.len() / WINDOWS..(at + 1) * judged.len() / WINDOWS];
    let medians: [f64; WINDOWS] = std::array::from_fn(|at| quartile(window(at), 2));

    // The median of a sawtooth depends a little on where the window cuts it.
    let spread = quartile(window(0), 3) - quartile(window(0), 1);
    let allowed = (medians[0] * tolerance.share + tolerance.amount).max(spread / 2.0);
    let always_rises = medians.windows(2).all(|pair| pair[1] - pair[0] > allowed * STEP_SHARE);
    if always_rises && medians[WINDOWS - 1] - medians[0] > allowed {
        Trend::Growing(medians)
    } else {
        Trend::Steady(medians)
    }
}

/// The values after the warm-up that have the most frequent number of replicas. `None` if they are
/// too few for the windows.
fn comparable(series: &[Sample]) -> Option<Vec<f64>> {
    let first_s = series.first()?.at_s;
    let last_s = series.last()?.at_s;
    let start_s = first_s + WARM_UP_MIN_S.max((last_s - first_s) / 4.0);
    let warm = &series[series.partition_point(|sample| sample.at_s < start_s)..];

    let mut by_replicas = BTreeMap::<u32, Vec<f64>>::new();
    for sample in warm {
        by_replicas.entry(sample.replicas).or_default().push(sample.value);
    }
    let values = by_replicas.into_values().max_by_key(Vec::len)?;

    let covered_s = (last_s - start_s) * values.len() as f64 / warm.len() as f64;
    (covered_s >= WINDOW_MIN_S * WINDOWS as f64 && values.len() >= WINDOWS).then_some(values)
}

fn quartile(window: &[f64], number: usize) -> f64 {
    let mut values = window.to_vec();
    values.sort_by(f64::total_cmp);
    values[values.len() * number / 4]
}

#[cfg(test)]
mod tests {
    use super::{Sample, Tolerance, Trend, parse, trend};
    use quorate_types::Rng;

    fn judge(minutes: u32, value: impl Fn(f64) -> f64) -> Trend {
        judge_with_moves(minutes, |_| 0, value)
    }

    /// Judges functions of the minute, with a sample every five seconds and noise of up to 10. Each
    /// replica adds 120 to the value.
    fn judge_with_moves(
        minutes: u32,
        replicas: impl Fn(f64) -> u32,
        value: impl Fn(f64) -> f64,
    ) -> Trend {
        let mut rng = Rng::new(1);
        let sample = |at| {
            let minute = f64::from(at) / 12.0;
            let replicas = replicas(minute);
            let value = value(minute) + f64::from(120 * replicas) + rng.below(10) as f64;
            Sample { at_s: f64::from(at * 5), replicas, value }
        };
        trend(
            &(0..=minutes * 12).map(sample).collect::<Vec<_>>(),
            Tolerance { share: 0.05, amount: 5.0 },
        )
    }

    fn check(name: &str, value: impl Fn(f64) -> f64, is_growing: bool) {
        let found = judge(45, value);
        assert_ne!(found, Trend::TooShort, "{name}");
        assert_eq!(matches!(found, Trend::Growing(_)), is_growing, "{name}: {found:?}");
    }

    fn step(minute: f64, at: f64) -> f64 {
        if minute < at { 0.0 } else { 100.0 }
    }

    #[test]
    fn healthy_series_are_steady() {
        check("flat", |_| 200.0, false);
        check("warm-up", |minute| 400.0 * (1.0 - (-minute / 4.0).exp()), false);
        check("sawtooth", |minute| 200.0 + 100.0 * (minute % 2.0), false);
        check("restarts", |minute| 50.0 + 100.0 * (minute % 4.5).min(3.0), false);
        check("a spike at the end", |minute| 200.0 + 9.0 * step(minute, 43.0), false);
        check("a rise within the tolerance", |minute| 200.0 + 0.4 * minute, false);
        for at in 0..45 {
            check(
                "a long sawtooth",
                |minute| 100.0 * ((minute + f64::from(at) / 10.0) % 4.5),
                false,
            );
            check("a new leader", |minute| 200.0 + step(minute, at.into()), false);
        }
    }

    #[test]
    fn leaks_are_found() {
        check("linear", |minute| 200.0 + minute, true);
        check("after a warm-up", |minute| 100.0 * minute.min(4.0) + 2.0 * minute, true);
        check("below a sawtooth", |minute| 200.0 + 100.0 * (minute % 1.0) + 2.0 * minute, true);
        check("in steps", |minute| 200.0 + 32.0 * (minute / 7.0).floor(), true);
        check("a dip at the end", |minute| 200.0 + 2.0 * minute - 2.0 * step(minute, 43.0), true);
        check("across restarts", |minute| 50.0 * (minute % 2.0) + 5.0 * minute, true);
    }

    #[test]
    fn a_replica_that_arrives_is_no_leak_and_hides_none() {
        for at in 0..60 {
            let replicas = |minute| 1 + u32::from(minute >= f64::from(at));

            let harmless = judge_with_moves(60, replicas, |minute| 200.0 + 0.4 * minute);
            assert!(matches!(harmless, Trend::Steady(_)), "minute {at}: {harmless:?}");
            let leak = judge_with_moves(60, replicas, |minute| 200.0 + 2.5 * minute);
            assert!(matches!(leak, Trend::Growing(_)), "minute {at}: {leak:?}");
        }
    }

    #[test]
    fn a_line_has_all_columns_but_can_lack_values() {
        let header = "seconds,node,replicas,disk_mib,memory_mib,threads,open_files,cpu_ms_per_s";
        let series = |line| parse(&format!("{header}\n{line}\n")).map(|all| all.len());

        assert_eq!(series("5,n1,2,400.0,410.5,40.0,320.0,288.0"), Ok(5));
        assert_eq!(series("5,all,9,2000.0,2090.0,,,"), Ok(2));
        for line in ["5,n1", "5,n1,2,400.0", "5,n1,,1,1,1,1,1", "5,n1,2,much,1,1,1,1"] {
            assert_eq!(series(line), Err(format!("invalid line: {line}")));
        }
    }

    #[test]
    fn a_short_series_is_not_judged() {
        assert_eq!(trend(&[], Tolerance { share: 0.0, amount: 0.0 }), Trend::TooShort);
        assert_eq!(judge(14, |minute| 100.0 * minute), Trend::TooShort);
        assert!(matches!(judge(15, |minute| 100.0 * minute), Trend::Growing(_)));
    }
}
