//! The timeline in the terminal: a row for each region and keyspace, and a column for each second.

use super::{REGIONS, Schedule};
use crate::levels::keyspaces::KEYSPACES;
use crate::levels::observations::{Request, Service};
use std::fmt::Write as _;
use std::io::{self, IsTerminal, Write as _};
use std::time::Duration;

/// Two characters for each second.
const CELL_WIDTH: usize = 2;
const LABEL_WIDTH: usize = 26;

impl Service {
    fn cell(self) -> &'static str {
        match self {
            Service::Full => "██",
            Service::ReadOnly => "░░",
            Service::Nothing => "··",
        }
    }

    /// The color in a terminal: green, yellow or red.
    fn color(self) -> &'static str {
        match self {
            Service::Full => "32",
            Service::ReadOnly => "33",
            Service::Nothing => "31",
        }
    }
}

/// Draws the timeline again each second, if there is a terminal.
pub(super) struct Screen {
    is_live: bool,
    is_colored: bool,
    drawn_lines: usize,
}

impl Screen {
    pub(super) fn new(is_quiet: bool) -> Screen {
        let is_terminal = io::stdout().is_terminal() && !is_quiet;
        let is_colored = is_terminal && std::env::var_os("NO_COLOR").is_none();
        Screen { is_live: is_terminal, is_colored, drawn_lines: 0 }
    }

    /// Shows the first `seconds` of the timeline. Without a terminal, only the last call prints it.
    pub(super) fn draw(
        &mut self,
        requests: &[Request],
        schedule: &Schedule,
        seconds: u64,
    ) -> io::Result<()> {
        if !self.is_live && seconds < schedule.end {
            return Ok(());
        }
        let mut out = String::new();
        if self.drawn_lines > 0 {
            // Moves the cursor up to the first line.
            write!(out, "\x1b[{}A", self.drawn_lines).expect("a string takes everything");
        }
        let lines = timeline(requests, schedule, seconds, self.is_colored);
        self.drawn_lines = lines.len();
        // In a narrow terminal, lines must not wrap, because the cursor would move up too little.
        let (no_wrap, wrap) = if self.is_live { ("\x1b[?7l", "\x1b[?7h") } else { ("", "") };
        out += &format!("{no_wrap}{}\n{wrap}", lines.join("\n"));
        let mut stdout = io::stdout().lock();
        stdout.write_all(out.as_bytes())?;
        stdout.flush()
    }
}

fn timeline(
    requests: &[Request],
    schedule: &Schedule,
    seconds: u64,
    is_colored: bool,
) -> Vec<String> {
    let width = |from: u64, to: u64| CELL_WIDTH * (to - from) as usize;
    let before = width(0, schedule.cut);
    let during = width(schedule.cut, schedule.reconnected);
    let cut = format!("{} is cut off", REGIONS[schedule.region]);
    let mut lines = vec![format!(
        "{:LABEL_WIDTH$}{:<before$.before$}│{cut:<during$.during$}│connected",
        "", "connected"
    )];
    for (number, keyspace) in KEYSPACES.iter().enumerate() {
        for (region, name) in REGIONS.iter().enumerate() {
            let (keyspace_name, level) =
                if region == 0 { (keyspace.name, keyspace.level) } else { ("", "") };
            let mut line = format!("{keyspace_name:<9}{level:<13} {name:<3}");
            for second in 0..seconds {
                if second == schedule.cut || second == schedule.reconnected {
                    line.push('│');
                }
                let service = Service::of(within(requests, number, region, second));
                match is_colored {
                    true => line += &format!("\x1b[{}m{}\x1b[0m", service.color(), service.cell()),
                    false => line += service.cell(),
                }
            }
            lines.push(line);
        }
    }
    lines.push(format!("{:LABEL_WIDTH$}██ writes and reads   ░░ only reads   ·· neither", ""));
    if has_slow_seconds(requests, schedule, seconds) {
        lines.push(
            "Gaps outside the partition are slow responses: six nodes share this machine."
                .to_owned(),
        );
    }
    lines
}

/// Whether clients had to wait in a region that was never cut off.
fn has_slow_seconds(requests: &[Request], schedule: &Schedule, seconds: u64) -> bool {
    let has_gap = |keyspace, region| {
        (0..seconds)
            .any(|second| Service::of(within(requests, keyspace, region, second)) != Service::Full)
    };
    let mut connected = (0..REGIONS.len()).filter(|region| *region != schedule.region);
    connected.any(|region| (0..KEYSPACES.len()).any(|keyspace| has_gap(keyspace, region)))
}

/// The requests of a keyspace and region that ended within a second.
pub(super) fn within(
    requests: &[Request],
    keyspace: usize,
    region: usize,
    second: u64,
) -> impl Iterator<Item = &Request> {
    let from = Duration::from_secs(second);
    let to = Duration::from_secs(second + 1);
    requests.iter().filter(move |request| {
        (request.keyspace, request.region) == (keyspace, region)
            && request.ended >= from
            && request.ended < to
    })
}

#[cfg(test)]
mod tests {
    use super::super::Schedule;
    use super::timeline;
    use crate::levels::observations::Request;
    use std::time::Duration;

    #[test]
    fn each_second_shows_what_was_possible() {
        let schedule = Schedule { region: 2, cut: 5, reconnected: 13, end: 17 };
        let request = |is_write, at_ms: u64, succeeded| {
            let ended = Duration::from_millis(at_ms);
            Request {
                keyspace: 1,
                region: 2,
                is_write,
                element: 0,
                sent: ended,
                ended,
                succeeded,
                staleness: Duration::ZERO,
            }
        };
        let requests = [
            request(true, 100, true),
            request(false, 1_500, true),
            request(true, 1_600, false),
            request(true, 2_000, false),
        ];
        let lines = timeline(&requests, &schedule, 3, false);
        assert_eq!(lines[6], "                       ap ██░░··");
        let whole = timeline(&requests, &schedule, 17, false);
        assert!(whole.iter().all(|line| line.chars().count() <= 80), "{whole:#?}");
        assert_eq!(lines[0], "                          connected │ap is cut off   │connected");
    }
}
