//! Members within a distance: `GEOSEARCH`, and `GEORADIUS` with its variants.

use super::cell::{Position, Shape};
use super::{
    Number, PRINT_STEPS, distance_reply, member_position, number, position, position_reply, unit,
};
use crate::argument::{integer, is};
use crate::commands::sorted_set;
use crate::context::{Edit, View};
use crate::failure::Failure;
use crate::limits::request_budget::RequestBudget;
use crate::spec::CommandResult;
use crate::value::SortedSet;
use bytes::Bytes;
use quorate_ranking::Score;
use quorate_resp::Reply;

/// The work to calculate the distance of a member.
const DISTANCE_STEPS: usize = 15;
const NO_MEMBER: Failure = Failure::fixed("ERR could not decode requested zset member");

/// The command that is being parsed.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Form {
    /// `GEOSEARCH`, or `GEOSEARCHSTORE`.
    Search { stores: bool },
    /// `GEORADIUS` and similar; the variants that only read cannot store.
    Radius { may_store: bool },
}

/// What to look for, and what to do with it.
#[derive(Default)]
struct Query<'a> {
    set: Option<SortedSet<'a>>,
    center: Option<Position>,
    shape: Option<Shape>,
    /// The length of its unit in meters.
    meters: Number,
    has_distance: bool,
    has_hash: bool,
    has_position: bool,
    count: Option<usize>,
    takes_any: bool,
    /// Ascending or descending by distance.
    is_descending: Option<bool>,
    store: Option<&'a Bytes>,
    stores_distance: bool,
}

/// A member in the area.
struct Found {
    member: Bytes,
    score: Score,
    position: Position,
    /// In meters.
    distance: Number,
}

impl<'a> Query<'a> {
    fn new(set: Option<SortedSet<'a>>) -> Query<'a> {
        Query { set, meters: 1.0, ..Query::default() }
    }

    fn circle(&mut self, radius: &Bytes, arg: &Bytes) -> Result<(), Failure> {
        let radius = number(radius, Failure::fixed("ERR need numeric radius"))?;
        if radius < 0.0 {
            return Err(Failure::fixed("ERR radius cannot be negative"));
        }
        self.meters = unit(arg)?;
        self.shape = Some(Shape::Circle { radius: radius * self.meters });
        Ok(())
    }

    fn rectangle(&mut self, width: &Bytes, height: &Bytes, arg: &Bytes) -> Result<(), Failure> {
        let width = number(width, Failure::fixed("ERR need numeric width"))?;
        let height = number(height, Failure::fixed("ERR need numeric height"))?;
        if width < 0.0 || height < 0.0 {
            return Err(Failure::fixed("ERR height or width cannot be negative"));
        }
        self.meters = unit(arg)?;
        self.shape = Some(Shape::Box { width: width * self.meters, height: height * self.meters });
        Ok(())
    }

    /// The center is a member. Without a set, there is nothing to find either.
    fn around_member(&mut self, member: &Bytes) -> Result<(), Failure> {
        let nowhere = Position { longitude: 0.0, latitude: 0.0 };
        let found = self.set.map_or(Some(nowhere), |set| member_position(set, member));
        self.center = Some(found.ok_or(NO_MEMBER)?);
        Ok(())
    }

    fn options(&mut self, mut args: &'a [Bytes], form: Form) -> Result<(), Failure> {
        let is_search = matches!(form, Form::Search { .. });
        let mut is_at_member = false;
        let mut is_at_position = false;

        while let Some(name) = args.first() {
            let is_box = matches!(self.shape, Some(Shape::Box { .. }));
            let is_circle = matches!(self.shape, Some(Shape::Circle { .. }));
            args = match args {
                [_, count, rest @ ..] if is(name, "count") => {
                    let count = integer(count)?;
                    let count = usize::try_from(count).ok().filter(|count| *count > 0);
                    self.count = Some(count.ok_or(Failure::fixed("ERR COUNT must be > 0"))?);
                    rest
                }
                [_, key, rest @ ..]
                    if form == (Form::Radius { may_store: true })
                        && (is(name, "store") || is(name, "storedist")) =>
                {
                    self.store = Some(key);
                    self.stores_distance = is(name, "storedist");
                    rest
                }
                [_, member, rest @ ..]
                    if is_search && !is_at_position && is(name, "frommember") =>
                {
                    self.around_member(member)?;
                    is_at_member = true;
                    rest
                }
                [_, longitude, latitude, rest @ ..]
                    if is_search && !is_at_member && is(name, "fromlonlat") =>
                {
                    self.center = Some(position(longitude, latitude)?);
                    is_at_position = true;
                    rest
                }
                [_, radius, arg, rest @ ..] if is_search && !is_box && is(name, "byradius") => {
                    self.circle(radius, arg)?;
                    rest
                }
                [_, width, height, arg, rest @ ..]
                    if is_search && !is_circle && is(name, "bybox") =>
                {
                    self.rectangle(width, height, arg)?;
                    rest
                }
                [_, rest @ ..] => {
                    self.flag(name, form)?;
                    rest
                }
                [] => unreachable!("there is a first word"),
            };
        }
        Ok(())
    }

    fn flag(&mut self, name: &Bytes, form: Form) -> Result<(), Failure> {
        match name {
            name if is(name, "withdist") => self.has_distance = true,
            name if is(name, "withhash") => self.has_hash = true,
            name if is(name, "withcoord") => self.has_position = true,
            name if is(name, "any") => self.takes_any = true,
            name if is(name, "asc") => self.is_descending = Some(false),
            name if is(name, "desc") => self.is_descending = Some(true),
            name if is(name, "storedist") && form == (Form::Search { stores: true }) => {
                self.stores_distance = true;
            }
            _ => return Err(Failure::SYNTAX),
        }
        Ok(())
    }

    fn check(&self, name: &[u8], form: Form) -> Result<(), Failure> {
        let stores = self.store.is_some() || form == (Form::Search { stores: true });
        if stores && (self.has_distance || self.has_hash || self.has_position) {
            let what = if matches!(form, Form::Search { .. }) {
                "GEOSEARCHSTORE"
            } else {
                "STORE option in GEORADIUS"
            };
            let why = "is not compatible with WITHDIST, WITHHASH and WITHCOORD options";
            return Err(Failure::made(format!("ERR {what} {why}")));
        }
        let missing = |what: &str| {
            Failure::made(
                [format!("ERR exactly one of {what} can be specified for ").as_bytes(), name]
                    .concat(),
            )
        };
        if self.center.is_none() {
            return Err(missing("FROMMEMBER or FROMLONLAT"));
        }
        if self.shape.is_none() {
            return Err(missing("BYRADIUS and BYBOX"));
        }
        if self.takes_any && self.count.is_none() {
            return Err(Failure::fixed("ERR the ANY argument requires COUNT argument"));
        }
        Ok(())
    }

    fn found(&self, budget: &RequestBudget) -> Result<Vec<Found>, Failure> {
        let (Some(set), Some(center), Some(shape)) = (self.set, self.center, self.shape) else {
            return Ok(Vec::new());
        };
        let enough = self.count.filter(|_| self.takes_any).unwrap_or(usize::MAX);
        let rank = |score: u64| {
            let score = Score::new(score as Number).expect("a whole number is one");
            set.count_below(score, false)
        };
        let members = shape
            .score_ranges(center)
            .into_iter()
            .flat_map(|scores| set.range(rank(scores.start)..rank(scores.end)));
        let inside = budget.metered(members, |_| DISTANCE_STEPS).filter_map(|(member, score)| {
            let position = Position::of_score(score.get() as u64);
            let distance = shape.distance(center, position)?;
            Some(Found { member: budget.copy(member).ok()?, score, position, distance })
        });
        let mut found = budget.collect(inside.take(enough))?;
        budget.sort(found.len(), 0)?;
        // `COUNT` without an order selects the nearest members.
        let is_descending =
            self.is_descending.or((self.count.is_some() && !self.takes_any).then_some(false));
        if let Some(is_descending) = is_descending {
            found.sort_by(|left, right| {
                let order = left.distance.total_cmp(&right.distance);
                if is_descending { order.reverse() } else { order }
            });
        }
        found.truncate(self.count.unwrap_or(usize::MAX));
        Ok(found)
    }

    fn reply(&self, budget: &RequestBudget) -> CommandResult {
        let found = self.found(budget)?;
        let has_parts = self.has_distance || self.has_hash || self.has_position;
        if has_parts {
            budget.allocate_elements(6 * found.len())?;
            budget.spend(PRINT_STEPS * found.len())?;
        }
        let one = |found: Found| {
            let member = Reply::Bulk(found.member);
            if !has_parts {
                return member;
            }
            let mut parts = vec![member];
            parts.extend(self.has_distance.then(|| distance_reply(found.distance / self.meters)));
            parts.extend(self.has_hash.then(|| Reply::Integer(found.score.get() as i64)));
            parts.extend(self.has_position.then(|| position_reply(found.position)));
            Reply::Array(parts)
        };
        Ok(Reply::Array(found.into_iter().map(one).collect()))
    }

    /// The members with the scores that are stored.
    fn scores(&self, budget: &RequestBudget) -> Result<Vec<(Bytes, Score)>, Failure> {
        let score = |found: Found| {
            let distance =
                Score::new(found.distance / self.meters).filter(|_| self.stores_distance);
            (found.member, distance.unwrap_or(found.score))
        };
        let mut scores: Vec<_> = self.found(budget)?.into_iter().map(score).collect();
        budget.sort(scores.len(), scores.iter().map(|(member, _)| member.len()).sum())?;
        scores.sort_by(|(left, left_score), (right, right_score)| {
            (left_score, left).cmp(&(right_score, right))
        });
        Ok(scores)
    }
}

/// Parses `GEOSEARCH` with its source at `at`.
fn search<'a>(view: &View<'a>, at: usize, stores: bool) -> Result<Query<'a>, Failure> {
    let mut query = Query::new(view.sorted_set(view.argument(at))?);
    let form = Form::Search { stores };
    query.options(&view.arguments[at + 1..], form)?;
    query.check(view.argument(0), form)?;
    Ok(query)
}

/// Parses `GEORADIUS`, or `GEORADIUSBYMEMBER`.
fn radius<'a>(view: &View<'a>, by_member: bool, may_store: bool) -> Result<Query<'a>, Failure> {
    let mut query = Query::new(view.sorted_set(view.argument(1))?);
    let form = Form::Radius { may_store };
    let rest = if by_member {
        query.around_member(view.argument(2))?;
        3
    } else {
        query.center = Some(position(view.argument(2), view.argument(3))?);
        4
    };
    if by_member && query.set.is_none() {
        query.shape = Some(Shape::Circle { radius: 0.0 });
    } else {
        query.circle(view.argument(rest), view.argument(rest + 1))?;
    }
    query.options(&view.arguments[rest + 2..], form)?;
    query.check(view.argument(0), form)?;
    Ok(query)
}

pub(crate) fn geosearch(view: &View<'_>) -> CommandResult {
    search(view, 1, false)?.reply(view.budget())
}

pub(crate) fn geosearchstore(edit: &mut Edit<'_>) -> CommandResult {
    let scores = search(&edit.view(), 2, true)?.scores(edit.budget())?;
    sorted_set::store(edit, edit.argument(1), scores).map(Reply::count)
}

pub(crate) fn radius_with_store(edit: &mut Edit<'_>, by_member: bool) -> CommandResult {
    let view = edit.view();
    let query = radius(&view, by_member, true)?;
    let Some(key) = query.store.cloned() else { return query.reply(view.budget()) };
    let scores = query.scores(view.budget())?;
    sorted_set::store(edit, &key, scores).map(Reply::count)
}

pub(crate) fn radius_ro(view: &View<'_>, by_member: bool) -> CommandResult {
    radius(view, by_member, false)?.reply(view.budget())
}
