//! The chart: for each keyspace, what each region could do, and how stale its reads were.

use super::screen::within;
use super::{REGIONS, Schedule};
use crate::levels::keyspaces::KEYSPACES;
use crate::levels::observations::{Request, Service};
use crate::svg::Svg;
use std::time::Duration;

const WIDTH: f64 = 960.0;
const LEFT: f64 = 190.0;
const RIGHT: f64 = 20.0;
const TOP: f64 = 70.0;
/// Of one keyspace, with the space below it.
const PANEL_HEIGHT: f64 = 150.0;
const LANE_HEIGHT: f64 = 12.0;
const STALENESS_HEIGHT: f64 = 70.0;
const REGION_COLORS: [&str; 3] = ["#2471a3", "#8e44ad", "#d35400"];

/// Draws the requests of the whole demo as SVG.
pub(super) fn draw(requests: &[Request], schedule: &Schedule) -> String {
    let height = TOP + PANEL_HEIGHT * KEYSPACES.len() as f64 + 20.0;
    let region = REGIONS[schedule.region];
    let x = |seconds: f64| LEFT + (WIDTH - LEFT - RIGHT) * seconds / schedule.end as f64;
    let cut = x(schedule.cut as f64);
    let reconnected = x(schedule.reconnected as f64);
    let title =
        format!("What clients could do while {region} was cut off, and how stale their reads were");
    let mut svg = Svg::new(WIDTH, height);
    svg.rect((cut, 40.0), reconnected - cut, height - 60.0, "#f4f4f4");
    svg.text((cut + 6.0, 56.0), "fill=\"#555\"", format_args!("{region} is cut off"));
    svg.text((20.0, 26.0), "font-size=\"16\"", title);
    svg.text(
        (20.0, 44.0),
        "fill=\"#555\"",
        "green: reads and writes, yellow: only reads, red: neither",
    );
    for number in 0..KEYSPACES.len() {
        panel(&mut svg, requests, schedule, number, &x);
    }
    for second in 0..=schedule.end {
        svg.text((x(second as f64), height - 6.0), "text-anchor=\"middle\" fill=\"#555\"", second);
    }
    svg.finish()
}

fn panel(
    svg: &mut Svg,
    requests: &[Request],
    schedule: &Schedule,
    number: usize,
    x: &impl Fn(f64) -> f64,
) {
    let keyspace = &KEYSPACES[number];
    let top = TOP + PANEL_HEIGHT * number as f64;
    svg.text((20.0, top + 11.0), "font-size=\"14\" font-weight=\"bold\"", keyspace.name);
    svg.text((20.0, top + 28.0), "fill=\"#555\"", keyspace.level);
    for (region, (name, color)) in REGIONS.iter().zip(REGION_COLORS).enumerate() {
        let lane = top + LANE_HEIGHT * region as f64;
        svg.text((LEFT - 8.0, lane + 10.0), &format!("text-anchor=\"end\" fill=\"{color}\""), name);
        for second in 0..schedule.end {
            let fill = match Service::of(within(requests, number, region, second)) {
                Service::Full => "#27ae60",
                Service::ReadOnly => "#f1c40f",
                Service::Nothing => "#e74c3c",
            };
            let from = x(second as f64);
            let to = x((second + 1) as f64);
            svg.rect((from, lane), to - from - 1.0, LANE_HEIGHT - 1.0, fill);
        }
    }
    staleness(svg, requests, schedule, number, x);
}

/// Draws a dot for each read: the staler, the higher.
fn staleness(
    svg: &mut Svg,
    requests: &[Request],
    schedule: &Schedule,
    number: usize,
    x: &impl Fn(f64) -> f64,
) {
    let top = TOP + PANEL_HEIGHT * number as f64;
    let bottom = top + LANE_HEIGHT * REGIONS.len() as f64 + 6.0 + STALENESS_HEIGHT;
    let longest = (schedule.reconnected - schedule.cut) as f64;
    let y = |staleness: f64| bottom - STALENESS_HEIGHT * (staleness / longest).min(1.0);
    svg.grid_line(LEFT, WIDTH - RIGHT, y(0.0), "up to date");
    svg.grid_line(LEFT, WIDTH - RIGHT, y(longest), format_args!("{longest} s old"));
    let end = Duration::from_secs(schedule.end);
    let reads = requests.iter().filter(|read| !read.is_write && read.succeeded && read.sent <= end);
    for read in reads.filter(|read| read.keyspace == number) {
        let at = (x(read.sent.as_secs_f64()), y(read.staleness.as_secs_f64()));
        svg.dot(at, REGION_COLORS[read.region]);
    }
}

#[cfg(test)]
mod tests {
    use super::super::Schedule;
    use super::draw;
    use crate::levels::observations::Request;
    use std::time::Duration;

    #[test]
    fn each_read_has_a_dot_at_its_staleness() {
        let schedule = Schedule { region: 2, cut: 5, reconnected: 13, end: 17 };
        let read = |staleness| Request {
            keyspace: 0,
            region: 0,
            is_write: false,
            element: 0,
            sent: Duration::from_secs(6),
            ended: Duration::from_secs(6),
            succeeded: true,
            staleness: Duration::from_secs(staleness),
        };
        let svg = draw(&[read(0), read(8)], &schedule);
        assert_eq!(svg.matches("<circle").count(), 2);
        assert!(svg.contains("cy=\"182.0\"") && svg.contains("cy=\"112.0\""), "{svg}");
        assert!(svg.ends_with("</svg>\n"));
    }
}
