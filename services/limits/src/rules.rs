//! Which limit applies to a request.
//!
//! A request is described by pairs of a key and a value, such as `user=ann`. The rules are a tree
//! of such pairs, with the field names of Envoy's rate limit service.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::time::Duration;

/// How many rules a domain can have, and how deep the tree can be.
const RULES_MAX: usize = 10_000;
const DEPTH_MAX: usize = 16;
/// The longest key with its value. No request with a longer one could be counted.
const PAIR_LEN_MAX_BYTES: usize = 1 << 10;
/// A node borrows up to one fiftieth of the limit at a time.
const BLOCKS: u32 = 50;
const DAY_S: u64 = 24 * 60 * 60;

/// A pair that describes a request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Entry {
    pub key: String,
    pub value: String,
}

/// A request to count.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Demand {
    pub entries: Vec<Entry>,
    /// How much it counts. With 0, it only asks whether anything is left.
    pub hits: u32,
    /// The requests per unit that the caller wants instead of those in the rules. 0 refuses all.
    pub rate: Option<(u32, Unit)>,
}

/// The limits of a domain.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Rules {
    /// The name of the domain. It is part of the URL, too.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub domain: Option<String>,
    descriptors: Vec<Descriptor>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Descriptor {
    key: String,
    /// If it ends with `*`, the rule applies to all values that begin like this, and without a
    /// value, to all. It counts each one separately.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    value: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    rate_limit: Option<Limit>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    descriptors: Vec<Descriptor>,
}

/// How many requests are admitted.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "RateLimit")]
pub struct Limit {
    pub unit: Unit,
    pub requests_per_unit: u32,
    /// How many requests can come at once. By default, all of a unit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    burst: Option<u32>,
    /// Nodes borrow tokens instead of asking for each request.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub fast: bool,
    /// Requests are counted, but never refused.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub shadow_mode: bool,
    /// What happens to requests while nobody can count them. By default, they get an error.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fallback: Option<Fallback>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Fallback {
    Allow,
    Refuse,
    /// Each node admits its share of the limit.
    Share,
}

quorate_types::named! {
    #[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
    #[serde(rename_all = "lowercase")]
    pub enum Unit (name) {
        Second = "second",
        Minute = "minute",
        Hour = "hour",
        Day = "day",
        Week = "week",
        Month = "month",
        Year = "year",
    }
}

/// Why rules are rejected.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum RulesError {
    #[error("{0}")]
    Syntax(String),
    #[error("{path}: {problem}")]
    Rule { path: String, problem: &'static str },
    #[error("there are more than {RULES_MAX} rules")]
    TooMany,
}

impl Unit {
    #[must_use]
    pub fn duration(self) -> Duration {
        Duration::from_secs(match self {
            Unit::Second => 1,
            Unit::Minute => 60,
            Unit::Hour => 60 * 60,
            Unit::Day => DAY_S,
            Unit::Week => 7 * DAY_S,
            Unit::Month => 30 * DAY_S,
            Unit::Year => 365 * DAY_S,
        })
    }
}

impl Limit {
    #[must_use]
    pub fn burst(&self) -> u32 {
        self.burst.unwrap_or(self.requests_per_unit)
    }

    /// How many tokens a node borrows at a time.
    #[must_use]
    pub fn block(&self) -> u32 {
        if self.fast { (self.burst().min(self.requests_per_unit) / BLOCKS).max(1) } else { 0 }
    }
}

impl Rules {
    /// Reads TOML or JSON.
    ///
    /// # Errors
    /// [`RulesError`].
    pub fn parse(text: &str) -> Result<Rules, RulesError> {
        let syntax = |error: &dyn std::fmt::Display| RulesError::Syntax(error.to_string());
        let rules: Rules = if text.trim_start().starts_with('{') {
            serde_json::from_str(text).map_err(|error| syntax(&error))?
        } else {
            toml::from_str(text).map_err(|error| syntax(&error))?
        };
        check(&rules.descriptors, "", 0, &mut 0)?;
        Ok(rules)
    }

    /// The limit for a request, if there is one. A rate in the request applies even without a rule.
    /// It keeps only `fast` and `fallback` of the rule.
    #[must_use]
    pub fn limit(&self, demand: &Demand) -> Option<Limit> {
        let rule = self.find(&demand.entries).copied();
        let Some((requests_per_unit, unit)) = demand.rate else { return rule };
        let (fast, fallback) = rule.map_or((false, None), |rule| (rule.fast, rule.fallback));
        Some(Limit { unit, requests_per_unit, burst: None, fast, shadow_mode: false, fallback })
    }

    /// The limit of the rule for these pairs. An exact match of the value is preferred to the
    /// longest prefix, and that to a rule for all values. A rule applies only to requests with
    /// exactly as many pairs.
    fn find(&self, entries: &[Entry]) -> Option<&Limit> {
        let mut level = &self.descriptors;
        let mut found = None;
        for Entry { key, value } in entries {
            let of = |wanted: Option<&str>| {
                level.iter().find(|rule| rule.key == *key && rule.value.as_deref() == wanted)
            };
            let rule =
                of(Some(value)).or_else(|| longest(level, key, value)).or_else(|| of(None))?;
            level = &rule.descriptors;
            found = rule.rate_limit.as_ref();
        }
        found
    }
}

/// The rule with the longest prefix of this value.
fn longest<'a>(rules: &'a [Descriptor], key: &str, value: &str) -> Option<&'a Descriptor> {
    let beginning = |rule: &Descriptor| {
        let beginning = rule.value.as_deref().filter(|_| rule.key == key)?.strip_suffix('*')?;
        value.starts_with(beginning).then_some(beginning.len())
    };
    rules.iter().filter(|rule| beginning(rule).is_some()).max_by_key(|rule| beginning(rule))
}

fn check(
    rules: &[Descriptor],
    path: &str,
    depth: usize,
    count: &mut usize,
) -> Result<(), RulesError> {
    *count += rules.len();
    if *count > RULES_MAX {
        return Err(RulesError::TooMany);
    }
    let mut known = BTreeSet::new();
    for rule in rules {
        let path = format!("{path}/{}={}", rule.key, rule.value.as_deref().unwrap_or("*"));
        let limit = rule.rate_limit.as_ref();
        let problem = if rule.key.is_empty() {
            Some("the key is empty")
        } else if depth >= DEPTH_MAX {
            Some("the rules are nested too deeply")
        } else if rule.key.len() + rule.value.as_ref().map_or(0, String::len) > PAIR_LEN_MAX_BYTES {
            Some("the key and the value are longer than 1024 bytes")
        } else if !known.insert((&rule.key, &rule.value)) {
            Some("this rule exists twice")
        } else if limit.is_some_and(|limit| limit.requests_per_unit == 0 || limit.burst == Some(0))
        {
            Some("a limit must be at least 1")
        } else if rule.rate_limit.is_none() && rule.descriptors.is_empty() {
            Some("this rule has neither a limit nor further descriptors")
        } else {
            None
        };
        if let Some(problem) = problem {
            return Err(RulesError::Rule { path, problem });
        }
        check(&rule.descriptors, &path, depth + 1, count)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::{Entry, Rules};

    const RULES: &str = r#"
        domain = "api"
        [[descriptors]]
        key = "user"
        rate_limit = { unit = "minute", requests_per_unit = 100 }
        [[descriptors]]
        key = "user"
        value = "ann"
        rate_limit = { unit = "second", requests_per_unit = 5, burst = 2 }
        [[descriptors.descriptors]]
        key = "path"
        value = "/pay"
        rate_limit = { unit = "hour", requests_per_unit = 7 }
    "#;

    #[test]
    fn the_most_specific_rule_of_the_same_depth_applies() {
        let rules = Rules::parse(RULES).expect("valid");
        let check = |pairs: &[(&str, &str)], expect: Option<u32>| {
            let entry = |(key, value): &(&str, &str)| Entry {
                key: key.to_string(),
                value: value.to_string(),
            };
            let entries: Vec<Entry> = pairs.iter().map(entry).collect();
            assert_eq!(
                rules.find(&entries).map(|limit| limit.requests_per_unit),
                expect,
                "{pairs:?}"
            );
        };
        check(&[("user", "bob")], Some(100));
        check(&[("user", "ann")], Some(5));
        check(&[("user", "ann"), ("path", "/pay")], Some(7));
        check(&[("user", "ann"), ("path", "/")], None);
        check(&[("user", "bob"), ("path", "/pay")], None);
        check(&[("path", "/pay")], None);
        check(&[], None);
        let json = serde_json::to_string(&rules).expect("plain data");
        assert_eq!(Rules::parse(&json).as_ref(), Ok(&rules));
    }

    #[test]
    fn a_rule_can_apply_to_all_values_with_the_same_beginning() {
        let rule = |value: &str, limit: u32| {
            format!(
                r#"{{"key": "path", {value} "rate_limit": {{"unit": "day", "requests_per_unit": {limit}}}}}"#
            )
        };
        let rules = [
            rule("", 1),
            rule(r#""value": "/api/*","#, 2),
            rule(r#""value": "/api/pay*","#, 3),
            rule(r#""value": "/api/pay","#, 4),
        ];
        let rules =
            Rules::parse(&format!(r#"{{"descriptors": [{}]}}"#, rules.join(", "))).expect("valid");
        for (value, expect) in
            [("/", 1), ("/api/", 2), ("/api/users", 2), ("/api/pay/7", 3), ("/api/pay", 4)]
        {
            let entry = Entry { key: "path".to_owned(), value: value.to_owned() };
            assert_eq!(
                rules.find(&[entry]).map(|limit| limit.requests_per_unit),
                Some(expect),
                "{value}"
            );
        }
    }

    #[test]
    fn senseless_rules_are_rejected() {
        let check = |rules: &str, expect: &str| {
            let error = Rules::parse(rules).expect_err(rules).to_string();
            assert!(error.contains(expect), "{rules}: {error}");
        };
        let limit = r#""rate_limit": {"unit": "day", "requests_per_unit": 1}"#;
        check(&format!(r#"{{"descriptors": [{{"key": "", {limit}}}]}}"#), "is empty");
        check(
            &format!(r#"{{"descriptors": [{{"key": "a", {limit}}}, {{"key": "a", {limit}}}]}}"#),
            "twice",
        );
        check(r#"{"descriptors": [{"key": "a"}]}"#, "/a=*: this rule has neither");
        check(
            &format!(r#"{{"descriptors": [{{"key": "a", "replaces": 1, {limit}}}]}}"#),
            "unknown field",
        );
        check("descriptors = 1", "expected a sequence");
    }
}
