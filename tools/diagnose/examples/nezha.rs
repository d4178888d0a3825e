//! Measures how often the diagnosis names the right service in public traces with injected CPU and
//! network faults.
//!
//! `cargo run -p quorate-diagnose --example nezha -- DIR [DAY]…`
//!
//! `DIR` is a checkout of <https://github.com/IntelligentDDS/Nezha>. Each case is the last recorded
//! minute of a fault, with the healthy sample of the same day moved to just before it. Cases with a
//! missing file are skipped.

use quorate_diagnose::{Metrics, Received, Spans, Unknown, diagnose};
use serde_json::Value;
use std::error::Error;
use std::fs;
use std::ops::Range;
use std::path::Path;

type Result<T> = std::result::Result<T, Box<dyn Error>>;

/// Two days of Online Boutique, and two of Train Ticket.
const DAYS: [&str; 4] = ["2022-08-22", "2022-08-23", "2023-01-29", "2023-01-30"];
/// The other faults change results, and not times.
const FAULTS: [&str; 3] = ["cpu_contention", "cpu_consumed", "network_delay"];

fn main() -> Result<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let (dir, days) = arguments.split_first().ok_or("specify the directory of the data")?;
    for day in
        DAYS.into_iter().filter(|day| days.is_empty() || days.iter().any(|chosen| chosen == day))
    {
        evaluate(Path::new(dir), day)?;
    }
    Ok(())
}

fn evaluate(dir: &Path, day: &str) -> Result<()> {
    let samples = fs::read_dir(dir.join(format!("construct_data/{day}/trace")));
    let Some(sample) = samples.into_iter().flatten().next() else {
        println!("{day}: skipped, because the healthy sample is missing");
        return Ok(());
    };
    let healthy = fs::read_to_string(sample?.path())?;
    let healthy = parse(&healthy)?;

    let list: Value = serde_json::from_slice(&fs::read(
        dir.join(format!("rca_data/{day}/{day}-fault_list.json")),
    )?)?;
    let faults =
        list.as_object().ok_or("no list of faults")?.values().filter_map(Value::as_array).flatten();

    let mut cases = 0;
    let mut right_with_window = 0;
    let mut right_alone = 0;
    for fault in faults {
        let field = |name: &str| fault[name].as_str().ok_or("a fault lacks a field");
        let kind = field("inject_type")?;
        let time = field("inject_time")?;
        let minute = time[11..13].parse::<u32>()? * 60 + time[14..16].parse::<u32>()? + 2;
        let path = dir.join(format!(
            "rca_data/{day}/trace/{:02}_{:02}_trace.csv",
            minute / 60,
            minute % 60
        ));
        if !FAULTS.contains(&kind) || !path.exists() {
            continue;
        }

        let faulty = fs::read_to_string(path)?;
        let (all, window) = join(&healthy, &parse(&faulty)?);
        let with_window = cause(&all, Some(&window));
        let alone = cause(&all, None);
        let expected = service(field("inject_pod")?);

        println!("{time} {kind} of {expected}: {with_window:?} with the window, {alone:?} without");
        cases += 1;
        right_with_window += u32::from(with_window.as_deref() == Ok(expected));
        right_alone += u32::from(alone.as_deref() == Ok(expected));
    }

    println!(
        "{day}: of {cases} faults, {right_with_window} are named with the window, {right_alone} without"
    );
    println!("{day}: the healthy sample alone: {:?}", cause(&healthy, None));
    Ok(())
}

/// The name of a pod, without the two suffixes that Kubernetes adds.
fn service(pod: &str) -> &str {
    pod.rsplitn(3, '-').last().unwrap_or(pod)
}

fn parse(csv: &str) -> Result<Vec<Received<'_>>> {
    csv.lines().skip(1).map(span).collect()
}

fn span(line: &str) -> Result<Received<'_>> {
    let fields: Vec<&str> = line.split(',').collect();
    let [trace, id, parent, pod, name, .., start, end, _] = fields[..] else {
        return Err(format!("not a span: {line}").into());
    };
    let start_ns: u64 = start.parse()?;
    Ok(Received {
        trace: u128::from_str_radix(trace, 16)?,
        id: u64::from_str_radix(id, 16)?,
        parent: if parent == "root" { 0 } else { u64::from_str_radix(parent, 16)? },
        service: service(pod),
        name,
        start_ns,
        duration_ns: end.parse::<u64>()?.saturating_sub(start_ns),
        is_error: false,
    })
}

/// The healthy spans and then the faulty ones, and the time of these in seconds.
fn join<'a>(healthy: &[Received<'a>], faulty: &[Received<'a>]) -> (Vec<Received<'a>>, Range<f64>) {
    let time = |spans: &[Received<'_>]| {
        let starts = spans.iter().map(|span| span.start_ns);
        starts.clone().min().unwrap_or(0)..starts.max().unwrap_or(0) + 1
    };
    let before = time(healthy);
    let during = time(faulty);
    let moved = |span: &Received<'a>| Received {
        start_ns: span.start_ns + during.start - before.end,
        ..*span
    };
    let all = healthy.iter().map(moved).chain(faulty.iter().copied()).collect();
    let from_s = (before.end - before.start) as f64 / 1e9;
    (all, from_s..from_s + (during.end - during.start) as f64 / 1e9)
}

/// The service of the first origin.
fn cause(
    all: &[Received<'_>],
    window: Option<&Range<f64>>,
) -> std::result::Result<String, Unknown> {
    let mut spans = Spans::default();
    all.iter().for_each(|span| spans.receive(*span));
    let found = diagnose(&mut spans, &Metrics::default(), window)?;
    Ok(found.origins[0].service.clone())
}
