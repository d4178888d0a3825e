//! Positions on the earth as sorted set scores, and the cells that a search has to look at.
//!
//! A position is halved 26 times in both directions, and the 52 resulting bits are the score. So
//! all positions in a cell have scores between two bounds. A search selects cells that are a little
//! larger than its area, and scans the one in its center and up to eight around it.
//!
//! **Source.** The layout of Redis, so that scores and the order of results are the same.

use super::Number;
use std::ops::Range;

const STEPS_MAX: u32 = 26;
const LONGITUDE_MAX: Number = 180.0;
/// Where the Mercator projection ends.
const LATITUDE_MAX: Number = 85.051_128_78;
/// In meters.
const EARTH_RADIUS: Number = 6_372_797.560_856;
/// Half of the circumference, in meters.
const MERCATOR_MAX: Number = 20_037_726.37;

/// In degrees.
#[derive(Clone, Copy, PartialEq, Debug)]
pub(super) struct Position {
    pub(super) longitude: Number,
    pub(super) latitude: Number,
}

/// Interleaves the bits of both numbers, with those of `even` at the even positions.
fn interleave(even: u64, odd: u64) -> u64 {
    (0..STEPS_MAX).fold(0, |all, bit| {
        all | (even >> bit & 1) << (2 * bit) | (odd >> bit & 1) << (2 * bit + 1)
    })
}

fn every_other(bits: u64) -> u64 {
    (0..STEPS_MAX).fold(0, |all, bit| all | (bits >> (2 * bit) & 1) << bit)
}

/// The number of the part that contains `value` if the range from `-max` to `max` has `2^steps`
/// parts.
fn part(value: Number, max: Number, steps: u32) -> u64 {
    ((value + max) / (max + max) * (1u64 << steps) as Number) as u32 as u64
}

/// The bounds of a part.
fn bounds(part: u64, max: Number, steps: u32) -> Range<Number> {
    let count = (1u64 << steps) as Number;
    let span = max + max;
    -max + part as Number / count * span..-max + (part + 1) as Number / count * span
}

fn middle(range: &Range<Number>, max: Number) -> Number {
    ((range.start + range.end) / 2.0).clamp(-max, max)
}

impl Position {
    pub(super) fn is_valid(self) -> bool {
        self.longitude.abs() <= LONGITUDE_MAX && self.latitude.abs() <= LATITUDE_MAX
    }

    pub(super) fn score(self) -> u64 {
        Cell::around(self, STEPS_MAX).bits()
    }

    pub(super) fn of_score(score: u64) -> Position {
        let cell = Cell {
            latitude: every_other(score),
            longitude: every_other(score >> 1),
            steps: STEPS_MAX,
        };
        Position {
            longitude: middle(&cell.longitudes(), LONGITUDE_MAX),
            latitude: middle(&cell.latitudes(), LATITUDE_MAX),
        }
    }

    /// The standard geohash, whose latitudes go up to 90 degrees.
    pub(super) fn text(self) -> Vec<u8> {
        const ALPHABET: &[u8; 32] = b"0123456789bcdefghjkmnpqrstuvwxyz";
        let latitude = part(self.latitude, 90.0, STEPS_MAX);
        let bits = interleave(latitude, part(self.longitude, LONGITUDE_MAX, STEPS_MAX));
        // There are only 52 bits, so the last letter is always the first one of the alphabet.
        let letter = |at| if at == 10 { 0 } else { (bits >> (47 - at * 5) & 31u64) as usize };
        (0..11).map(|at| ALPHABET[letter(at)]).collect()
    }

    /// In meters.
    pub(super) fn distance(self, other: Position) -> Number {
        let half = |from: Number, to: Number| ((to.to_radians() - from.to_radians()) / 2.0).sin();
        let east = half(self.longitude, other.longitude);
        if east == 0.0 {
            return self.north_distance(other);
        }
        let north = half(self.latitude, other.latitude);
        let own = self.latitude.to_radians().cos();
        let theirs = other.latitude.to_radians().cos();
        2.0 * EARTH_RADIUS * (north * north + own * theirs * east * east).sqrt().asin()
    }

    /// The distance without regard to the longitude.
    fn north_distance(self, other: Position) -> Number {
        EARTH_RADIUS * (other.latitude.to_radians() - self.latitude.to_radians()).abs()
    }
}

/// The area of a search, in meters.
#[derive(Clone, Copy)]
pub(super) enum Shape {
    Circle { radius: Number },
    Box { width: Number, height: Number },
}

impl Shape {
    /// The distance from the center, if `other` is inside.
    pub(super) fn distance(self, center: Position, other: Position) -> Option<Number> {
        match self {
            Shape::Circle { radius } => {
                Some(center.distance(other)).filter(|distance| *distance <= radius)
            }
            Shape::Box { width, height } => {
                let level = Position { longitude: center.longitude, ..other };
                let is_inside = center.north_distance(other) <= height / 2.0
                    && other.distance(level) <= width / 2.0;
                is_inside.then(|| center.distance(other))
            }
        }
    }

    /// Half of the width and of the height, and the largest distance from the center.
    fn reach(self) -> (Number, Number, Number) {
        match self {
            Shape::Circle { radius } => (radius, radius, radius),
            Shape::Box { width, height } => {
                let east = width / 2.0;
                let north = height / 2.0;
                (east, north, (east * east + north * north).sqrt())
            }
        }
    }

    /// The ranges of scores that contain the area, in the order in which Redis looks at them.
    pub(super) fn score_ranges(self, center: Position) -> Vec<Range<u64>> {
        let (east, north, radius) = self.reach();
        let north = (north / EARTH_RADIUS).to_degrees();
        // The wider one of the two edges.
        let edge =
            if center.latitude < 0.0 { center.latitude - north } else { center.latitude + north };
        let east = (east / EARTH_RADIUS / edge.to_radians().cos()).to_degrees();
        let longitudes = center.longitude - east..center.longitude + east;
        let latitudes = center.latitude - north..center.latitude + north;
        let mut steps = steps_for(radius, center.latitude);
        let cell = Cell::around(center, steps);
        let is_covered = cell.moved(0, 1).latitudes().end >= latitudes.end
            && cell.moved(0, -1).latitudes().start <= latitudes.start
            && cell.moved(1, 0).longitudes().end >= longitudes.end
            && cell.moved(-1, 0).longitudes().start <= longitudes.start;
        if steps > 1 && !is_covered {
            steps -= 1;
        }
        let cell = Cell::around(center, steps);
        let is_needed = |(east, north): &(i64, i64)| {
            steps < 2
                || !((*north < 0 && cell.latitudes().start < latitudes.start)
                    || (*north > 0 && cell.latitudes().end > latitudes.end)
                    || (*east < 0 && cell.longitudes().start < longitudes.start)
                    || (*east > 0 && cell.longitudes().end > longitudes.end))
        };
        let positions =
            [(0, 0), (0, 1), (0, -1), (1, 0), (-1, 0), (1, 1), (-1, 1), (1, -1), (-1, -1)];
        let cells =
            positions.into_iter().filter(is_needed).map(|(east, north)| cell.moved(east, north));
        let mut ranges: Vec<_> = cells.map(Cell::scores).collect();
        // Around large areas, several neighbors are the same.
        ranges.dedup();
        ranges
    }
}

/// The size of cells for an area with this radius.
fn steps_for(mut radius: Number, latitude: Number) -> u32 {
    if radius == 0.0 {
        return STEPS_MAX;
    }
    let mut steps = 1i32;
    while radius < MERCATOR_MAX {
        radius *= 2.0;
        steps += 1;
    }
    // Cells are narrower near the poles.
    steps -= 2 + i32::from(latitude.abs() > 66.0) + i32::from(latitude.abs() > 80.0);
    steps.clamp(1, STEPS_MAX as i32) as u32
}

#[derive(Clone, Copy)]
struct Cell {
    latitude: u64,
    longitude: u64,
    steps: u32,
}

impl Cell {
    fn around(position: Position, steps: u32) -> Cell {
        let latitude = part(position.latitude, LATITUDE_MAX, steps);
        Cell { latitude, longitude: part(position.longitude, LONGITUDE_MAX, steps), steps }
    }

    fn bits(self) -> u64 {
        interleave(self.latitude, self.longitude)
    }

    fn latitudes(self) -> Range<Number> {
        bounds(self.latitude, LATITUDE_MAX, self.steps)
    }

    fn longitudes(self) -> Range<Number> {
        bounds(self.longitude, LONGITUDE_MAX, self.steps)
    }

    /// A neighbor. The map wraps around at its edges.
    fn moved(self, east: i64, north: i64) -> Cell {
        let last = (1u64 << self.steps) - 1;
        let latitude = self.latitude.wrapping_add_signed(north) & last;
        Cell { latitude, longitude: self.longitude.wrapping_add_signed(east) & last, ..self }
    }

    fn scores(self) -> Range<u64> {
        let shift = 2 * (STEPS_MAX - self.steps);
        self.bits() << shift..(self.bits() + 1) << shift
    }
}
