//! `quorate analyze traces`: finds the cause of an incident in traces and metrics.

mod metrics;

use metrics::MetricsArgs;
use quorate_admin::collector;
use quorate_command::args::duration;
use quorate_command::failure::Failure;
use quorate_command::output::{grouped, print_json};
use quorate_diagnose::{Diagnosis, Onset, ResourceKind, Saturation, Spans, Unknown, diagnose};
use quorate_serve::serving;
use std::fs::File;
use std::io::{self, BufReader};
use std::net::SocketAddr;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// More retries and resources are only in the JSON output.
const SHOWN_MAX: usize = 5;

/// Find the cause of an incident in traces and metrics
///
/// Compares the traces of the incident with those before it, and follows the failures down to where
/// they began. Reads JSON of OpenTelemetry (one document, or one on each line, as collectors write
/// it), Jaeger and Zipkin. Metrics of Prometheus show which CPU, memory, pool or queue was
/// saturated at that time.
#[derive(clap::Args, Debug)]
#[command(after_help = "Examples:
  quorate analyze traces traces.json
  quorate analyze traces monday.jsonl tuesday.jsonl --incident 3600..4200
  quorate analyze traces traces.json --prometheus http://127.0.0.1:9090
  quorate analyze traces --listen 127.0.0.1:4317 --scrape http://127.0.0.1:9100/metrics
  quorate demo cascade --traces traces.jsonl && quorate analyze traces traces.jsonl

Exit codes: 0 if there is a cause, 1 if the data do not show one")]
pub(super) struct Args {
    /// Files with traces, or - for standard input
    #[arg(value_name = "FILE", required_unless_present = "listen")]
    files: Vec<PathBuf>,
    /// Receive traces at this address until you press Ctrl-C: OTLP over gRPC or HTTP, or Zipkin's
    /// JSON
    #[arg(long, value_name = "HOST:PORT")]
    listen: Option<SocketAddr>,
    /// Receive them for this time
    #[arg(long = "duration", value_name = "TIME", value_parser = duration, requires = "listen")]
    time: Option<Duration>,
    /// When the incident began and ended, in seconds after the first span [default: found by
    /// itself]
    #[arg(long, value_name = "FROM..TO", value_parser = window)]
    incident: Option<Range<f64>>,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    metrics: MetricsArgs,
}

fn window(text: &str) -> Result<Range<f64>, &'static str> {
    let parse = |text: &str| text.trim().parse::<f64>().ok().filter(|seconds| *seconds >= 0.0);
    let range = text.split_once("..").and_then(|(from, to)| Some(parse(from)?..parse(to)?));
    range.filter(|range| range.start < range.end).ok_or("use two numbers, such as 60..120")
}

impl Args {
    pub(super) fn run(self) -> Result<(), Failure> {
        let mut metrics = self.metrics.read_files()?;
        let mut spans = serving::run(async {
            let mut spans = match self.listen {
                Some(address) => tokio::select! {
                    spans = collector::receive(address, self.time) => spans?,
                    never = self.metrics.scrape(&mut metrics) => match never {},
                },
                None => Spans::default(),
            };

            for path in &self.files {
                read(path, &mut spans)?;
            }

            if let Some(time) = spans.unix_s() {
                match self.metrics.query(&mut metrics, time).await {
                    // Received traces cannot be read again.
                    Err(failure) if self.listen.is_some() => eprintln!("warning: {failure}"),
                    queried => queried?,
                }
            }
            Ok(spans)
        })?;

        let count = spans.read_count();
        let found =
            diagnose(&mut spans, &metrics, self.incident.as_ref()).map_err(|why| match why {
                Unknown::NoSpans => Failure::new("there are no spans"),
                why => Failure::new(format!("{} spans: {why}", grouped(count))),
            })?;

        if self.metrics.has_source() && found.compared_resources == 0 {
            eprintln!(
                "warning: no known metric has samples both before the incident and during it, so only traces are used"
            );
        }

        if self.json {
            let value =
                serde_json::to_value(&found).map_err(|error| Failure::new(error.to_string()))?;
            return Ok(print_json(&value)?);
        }

        if spans.one_of() > 1 {
            println!("To save memory, only one of {} traces was compared.", spans.one_of());
        }
        print!("{}", report(&found, count));
        Ok(())
    }
}

fn read(path: &Path, spans: &mut Spans) -> Result<(), Failure> {
    let read = if path == Path::new("-") {
        spans.read(BufReader::new(io::stdin().lock()))
    } else {
        let file =
            File::open(path).map_err(|source| Failure::File { path: path.to_owned(), source })?;
        spans.read(BufReader::new(file))
    };
    match read {
        Err(error) if error.is_truncated() && spans.read_count() > 0 => {
            eprintln!("warning: the end of {} is missing; what is there is used", path.display());
            Ok(())
        }
        read => read.map_err(|error| Failure::new(format!("{}: {error}", path.display()))),
    }
}

fn report(found: &Diagnosis, spans: u64) -> String {
    let mut text = format!(
        "{} spans. The incident lasted from {:.1} s to {:.1} s after the first one.\n\nAffected requests\n",
        grouped(spans),
        found.from_s,
        found.to_s
    );
    for affected in &found.affected {
        let percent = 100 * affected.bad / affected.requests;
        text += &format!("  {percent:>3} % of {}\n", affected.place);
    }
    text += &origins(found);
    text += &resources(found);

    if !found.amplifications.is_empty() {
        text += "\nRetries add to the load, and can keep it too high after the cause is gone\n";
        for retries in found.amplifications.iter().take(SHOWN_MAX) {
            let caller = &retries.caller;
            let callee = &retries.callee;
            text += &format!(
                "  {:.1} calls instead of {:.1}: {caller} → {callee}\n",
                retries.now, retries.usual
            );
        }
        if let Some(hidden @ 1..) = found.amplifications.len().checked_sub(SHOWN_MAX) {
            text += &format!("  and {hidden} more\n");
        }
    }

    let mut steps = Vec::new();
    if let Some(bottleneck) = &found.bottleneck {
        let step = match bottleneck.kind {
            ResourceKind::Cpu => "Add CPU, or stop the work that uses it",
            ResourceKind::Pool => "Find what occupies this pool, or enlarge it",
            ResourceKind::Queue => "Add workers for this queue, or send it less",
            ResourceKind::Memory => "Find what uses this memory, or add more",
            ResourceKind::Gc => "Enlarge this heap, or find what allocates so much",
        };
        steps.push(format!("{step}: {}", bottleneck.resource));
    }
    if !found.origins.is_empty() {
        steps.push("Stop the operation where it began, or refuse its requests.".to_owned());
    }
    if !found.amplifications.is_empty() {
        steps.push("Switch off these retries until the queues are empty.".to_owned());
    }

    text += "\nWhat to do\n";
    for (step, number) in steps.iter().zip(1..) {
        text += &format!("  {number}. {step}\n");
    }
    text + &format!("  Let the services return in this order: {}\n", found.order.join(", "))
}

fn origins(found: &Diagnosis) -> String {
    let Some((first, others)) = found.origins.split_first() else {
        return "\nThe traces do not show where it began.\n".to_owned();
    };
    let mut text = format!(
        "\nIt began here, in {}\n  {}, at {:.2} s\n",
        first.service, first.place, first.since_s
    );
    text += &format!(
        "  own time usually {:.1} ms, then {:.1} ms; {} of {} failed\n",
        first.usual_ms,
        first.bad_ms,
        grouped(first.errors),
        grouped(first.bad_spans)
    );
    text += &format!("  for example trace {}\n", first.traces[0]);
    if !others.is_empty() {
        text += "\nThese were in trouble, too. They may wait for the same resource\n";
    }
    for origin in others {
        text += &format!("  {}, at {:.2} s\n", origin.place, origin.since_s);
    }
    text
}

fn resources(found: &Diagnosis) -> String {
    let line = |it: &Saturation| {
        let Saturation { usual, peak, .. } = it;
        let values = match it.kind {
            _ if it.is_share => format!("{:.0} %, then {:.0} %", usual * 100.0, peak * 100.0),
            ResourceKind::Cpu => format!("{usual:.1} cores, then {peak:.1}"),
            ResourceKind::Memory => format!("{:.0} MB, then {:.0} MB", usual / 1e6, peak / 1e6),
            ResourceKind::Gc => format!("{usual:.1} collections a second, then {peak:.1}"),
            ResourceKind::Pool | ResourceKind::Queue => {
                format!("{usual:.0} waiting, then {peak:.0}")
            }
        };
        format!("  {}, at {:.1} s: usually {values}\n", it.resource, it.since_s)
    };

    let mut text = match &found.bottleneck {
        Some(it) if it.onset == Onset::Before => {
            format!("\nThis was saturated first, and is the likely cause\n{}", line(it))
        }
        Some(it) => {
            format!(
                "\nThis became saturated at about the same time, and may be the cause\n{}",
                line(it)
            )
        }
        None if found.compared_resources == 0 => String::new(),
        None => format!(
            "\nNone of the {} resources in the metrics explains it.\n",
            found.compared_resources
        ),
    };

    let others: Vec<_> =
        found.saturated.iter().filter(|it| Some(*it) != found.bottleneck.as_ref()).collect();
    if !others.is_empty() {
        text += "\nThese were saturated, too\n";
        text.extend(others.iter().copied().take(SHOWN_MAX).map(line));
    }
    if let Some(hidden @ 1..) = others.len().checked_sub(SHOWN_MAX) {
        text += &format!("  and {hidden} more\n");
    }
    text
}
