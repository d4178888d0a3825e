//! Sets, queues and leaderboards.

use super::object::{Draw, Object, Request};
use super::rng::Rng;
use quorate_check::history::Value;
use rustc_hash::FxHashMap;
use std::collections::{BTreeSet, VecDeque};

pub(super) struct Sets {
    draw: Draw,
    elements: FxHashMap<u32, BTreeSet<Value>>,
}

impl Sets {
    pub fn new(draw: Draw) -> Self {
        Sets { draw, elements: FxHashMap::default() }
    }
}

impl Object for Sets {
    fn choose(&mut self, _: u32, key: u32, rng: &mut Rng) -> Request {
        if self.draw.is_read(rng) {
            return Request { f: "read", key, input: Value::Nil };
        }
        let is_other = self.draw.is_special(40, rng);
        let present =
            self.elements.get(&key).and_then(BTreeSet::first).filter(|_| is_other).cloned();
        let input = present.unwrap_or_else(|| self.draw.value(rng));
        let f = match rng.below(2) {
            _ if !is_other => "add",
            0 => "remove",
            _ => "contains",
        };
        Request { f, key, input }
    }

    fn apply(&mut self, _: u32, request: &Request, _: bool) -> Value {
        let set = self.elements.entry(request.key).or_default();
        match request.f {
            "read" => Value::set(set.iter().cloned()),
            "add" => {
                let was_new = set.insert(request.input.clone());
                if self.draw.plain { Value::Nil } else { Value::Bool(was_new) }
            }
            "remove" => Value::Bool(set.remove(&request.input)),
            _ => Value::Bool(set.contains(&request.input)),
        }
    }
}

pub(super) struct Queues {
    draw: Draw,
    values: FxHashMap<u32, VecDeque<Value>>,
}

impl Queues {
    pub fn new(draw: Draw) -> Self {
        Queues { draw, values: FxHashMap::default() }
    }
}

impl Object for Queues {
    fn choose(&mut self, _: u32, key: u32, rng: &mut Rng) -> Request {
        if self.draw.is_read(rng) {
            return Request { f: "dequeue", key, input: Value::Nil };
        }
        Request { f: "enqueue", key, input: self.draw.value(rng) }
    }

    fn apply(&mut self, _: u32, request: &Request, _: bool) -> Value {
        let queue = self.values.entry(request.key).or_default();
        if request.f == "dequeue" {
            return queue.pop_front().unwrap_or_default();
        }
        queue.push_back(request.input.clone());
        Value::Nil
    }
}

pub(super) struct Leaderboards {
    draw: Draw,
    scores: FxHashMap<u32, FxHashMap<String, i64>>,
}

impl Leaderboards {
    pub fn new(draw: Draw) -> Self {
        Leaderboards { draw, scores: FxHashMap::default() }
    }
}

fn member(rng: &mut Rng) -> Value {
    Value::text(["ann", "bea", "cy", "dee", "eve", "flo"][rng.index(6)])
}

impl Object for Leaderboards {
    fn choose(&mut self, _: u32, key: u32, rng: &mut Rng) -> Request {
        let (f, input) = if self.draw.is_read(rng) {
            match rng.below(3) {
                0 => ("score", member(rng)),
                1 => ("rank", member(rng)),
                _ => ("top", Value::Int(rng.below(4) as i64)),
            }
        } else {
            let score = Value::Int(rng.below(5) as i64);
            match rng.below(4) {
                0 => ("remove", member(rng)),
                1 => ("incr", Value::list([member(rng), score])),
                _ => ("add", Value::list([member(rng), score])),
            }
        };
        Request { f, key, input }
    }

    fn apply(&mut self, _: u32, request: &Request, _: bool) -> Value {
        let scores = self.scores.entry(request.key).or_default();
        let (name, number) = match &request.input {
            Value::List(pair) => {
                (pair[0].as_word().unwrap_or_default(), pair[1].as_int().unwrap_or_default())
            }
            input => (input.as_word().unwrap_or_default(), input.as_int().unwrap_or_default()),
        };
        match request.f {
            "add" => Value::Bool(scores.insert(name.to_owned(), number).is_none()),
            "incr" => {
                let score = scores.entry(name.to_owned()).or_default();
                *score += number;
                Value::Int(*score)
            }
            "remove" => Value::Bool(scores.remove(name).is_some()),
            "score" => scores.get(name).map_or(Value::Nil, |score| Value::Int(*score)),
            f => {
                let mut best: Vec<(i64, &str)> =
                    scores.iter().map(|(name, score)| (*score, &**name)).collect();
                best.sort_unstable_by(|a, b| b.cmp(a));
                if f == "rank" {
                    let rank = best.iter().position(|(_, other)| *other == name);
                    return rank.map_or(Value::Nil, |rank| Value::Int(rank as i64));
                }
                let top = best.iter().take(number as usize);
                Value::list(
                    top.map(|(score, name)| Value::list([Value::text(name), Value::Int(*score)])),
                )
            }
        }
    }
}
