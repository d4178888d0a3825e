//! The documentation of commands for `COMMAND`, from `manual.txt`. The beginning of that file
//! explains its format.

use quorate_resp::Reply;
use std::collections::BTreeMap;
use std::sync::LazyLock;

/// A command's entry.
#[derive(Default)]
pub(crate) struct Entry {
    pub(crate) group: &'static str,
    since: &'static str,
    pub(crate) summary: &'static str,
    /// If they differ from the group's categories.
    categories: Option<&'static str>,
    pub(crate) hints: Vec<&'static str>,
    keys: Vec<&'static str>,
    deprecated: Option<&'static str>,
    pub(crate) arguments: &'static str,
}

static ENTRIES: LazyLock<BTreeMap<&'static str, Entry>> =
    LazyLock::new(|| read(include_str!("manual.txt")));

/// The entry of a command.
pub(crate) fn entry(name: &str) -> Option<&'static Entry> {
    ENTRIES.get(name)
}

fn read(text: &'static str) -> BTreeMap<&'static str, Entry> {
    let mut entries = BTreeMap::new();
    let mut current: Option<&mut Entry> = None;
    for line in text.lines().filter(|line| !line.starts_with('#')) {
        let Some(detail) = line.strip_prefix("  ") else {
            let mut fields = line.split(' ');
            let mut field = || fields.next().unwrap_or_default();
            let name = field();
            let group = field();
            let since = field();
            current =
                Some(entries.entry(name).or_insert(Entry { group, since, ..Entry::default() }));
            continue;
        };
        let entry = current.as_mut().expect("details stand below a name");
        match detail.split_once(' ') {
            Some(("categories", all)) => entry.categories = Some(all),
            Some(("hints", all)) => entry.hints = all.split(' ').collect(),
            Some(("keys", all)) => entry.keys.push(all),
            Some(("deprecated", since)) => entry.deprecated = Some(since),
            Some(("arguments", all)) => entry.arguments = all,
            _ => entry.summary = detail,
        }
    }
    entries
}

fn status(text: &'static str) -> Reply {
    Reply::Status(text.into())
}

fn map(pairs: impl IntoIterator<Item = (&'static str, Reply)>) -> Reply {
    Reply::Map(pairs.into_iter().map(|(name, value)| (Reply::text(name), value)).collect())
}

impl Entry {
    /// The categories of a command, without those that follow from its flags.
    pub(crate) fn categories(&self) -> impl Iterator<Item = &'static str> {
        let usual = match self.group {
            "generic" => "keyspace",
            "sorted-set" => "sortedset",
            "transactions" => "transaction",
            "server" | "cluster" | "pubsub" => "-",
            group => group,
        };
        self.categories.unwrap_or(usual).split(' ').filter(|category| *category != "-")
    }

    /// The key specifications for `COMMAND INFO`.
    pub(crate) fn key_specifications(&self) -> Reply {
        Reply::Set(self.keys.iter().map(|text| key_specification(text)).collect())
    }

    /// The fields for `COMMAND DOCS`, without subcommands.
    pub(crate) fn docs(&self) -> Vec<(Reply, Reply)> {
        let mut docs = vec![
            ("summary", Reply::text(self.summary)),
            ("since", Reply::text(self.since)),
            ("group", Reply::text(self.group)),
        ];
        if let Some(since) = self.deprecated {
            docs.push(("doc_flags", Reply::Set(vec![status("deprecated")])));
            docs.push(("deprecated_since", Reply::text(since)));
        }
        if !self.arguments.is_empty() {
            docs.push(("arguments", arguments(&mut &*self.arguments)));
        }
        docs.into_iter().map(|(name, value)| (Reply::text(name), value)).collect()
    }
}

/// `FLAG … behind WORD from 1`: the first half of what follows the word, which comes after that
/// many arguments.
fn keyword_specification(flags: &'static str, place: &'static str) -> Reply {
    let (keyword, start) =
        place.split_once(" from ").expect("a line about keys says where the word is");
    let start = Reply::Integer(start.parse().expect("a place is a number"));
    let begin = map([("keyword", Reply::text(keyword)), ("startfrom", start)]);
    let found = [("lastkey", -1), ("keystep", 1), ("limit", 2)];
    let found = map(found.map(|(name, value)| (name, Reply::Integer(value))));
    map([
        ("flags", Reply::Set(flags.split(' ').map(status).collect())),
        ("begin_search", map([("type", Reply::text("keyword")), ("spec", begin)])),
        ("find_keys", map([("type", Reply::text("range")), ("spec", found)])),
    ])
}

/// `FLAG … at 1 to -1 step 1`; `at 2 counted`, where that argument is the number of keys (or
/// `pairs`) that follow; `at STORE from 6` for the key behind a word; or `at unknown`.
fn key_specification(text: &'static str) -> Reply {
    if let Some((flags, place)) = text.split_once(" behind ") {
        return keyword_specification(flags, place);
    }
    let (flags, place) = text.split_once(" at ").expect("a line about keys says where they are");
    let tokens: Vec<_> = place.split(' ').collect();
    let number = |text: &str| Reply::Integer(text.parse().expect("a place is a number"));
    let range = |last, step| {
        ("range", map([("lastkey", last), ("keystep", step), ("limit", Reply::Integer(0))]))
    };
    let index = |at| ("index", map([("index", number(at))]));
    let ((begin, begins), (kind, found)) = match tokens[..] {
        [first, "to", last, "step", step] => (index(first), range(number(last), number(step))),
        [count, "counted"] | [count, "counted", "pairs"] => {
            let places = [
                ("keynumidx", 0),
                ("firstkey", 1),
                ("keystep", if place.ends_with("pairs") { 2 } else { 1 }),
            ];
            let places = places.map(|(name, value)| (name, Reply::Integer(value)));
            (index(count), ("keynum", map(places)))
        }
        [keyword, "from", first] => {
            let begins = map([("keyword", Reply::text(keyword)), ("startfrom", number(first))]);
            (("keyword", begins), range(Reply::Integer(0), Reply::Integer(1)))
        }
        _ => (("unknown", map([])), ("unknown", map([]))),
    };
    map([
        ("flags", Reply::Set(flags.split(' ').map(status).collect())),
        ("begin_search", map([("type", Reply::text(begin)), ("spec", begins)])),
        ("find_keys", map([("type", Reply::text(kind)), ("spec", found)])),
    ])
}

/// Parses arguments up to the end or a closing parenthesis, which is consumed.
fn arguments(rest: &mut &'static str) -> Reply {
    let mut all = Vec::new();
    loop {
        *rest = rest.trim_start();
        if let Some(after) = rest.strip_prefix(')') {
            *rest = after;
            break;
        }
        if rest.is_empty() {
            break;
        }
        all.push(argument(rest));
    }
    Reply::Array(all)
}

/// Parses an argument: its name and flags, then its parts.
fn argument(rest: &mut &'static str) -> Reply {
    let end = rest.find([' ', '(', ')']).unwrap_or(rest.len());
    let (head, after) = rest.split_at(end);
    *rest = after;

    let marks = head.find(['#', '=', '@', '~', '?', '*', '+']).unwrap_or(head.len());
    let (named, mut marks) = head.split_at(marks);
    let (name, kind, mut token) = match named.rsplit_once(':') {
        Some((name, kind)) => (name.to_owned(), kind, None),
        None => (named.to_lowercase(), "pure-token", Some(named)),
    };

    let mut key = None;
    let mut since = None;
    let mut deprecated = None;
    let mut flags = Vec::new();
    while let Some(mark) = marks.chars().next() {
        let value = &marks[1..];
        // The word after `=` can itself be one of these marker characters.
        let least = usize::from(mark == '=');
        let end = value[least..]
            .find(['#', '=', '@', '~', '?', '*', '+'])
            .map_or(value.len(), |end| end + least);
        let (value, after) = value.split_at(end);
        marks = after;
        match mark {
            '#' => key = value.parse().ok(),
            '=' => token = Some(value),
            '@' => since = Some(value),
            '~' => deprecated = Some(value),
            '?' => flags.push(status("optional")),
            '*' => flags.push(status("multiple")),
            _ => flags.push(status("multiple_token")),
        }
    }

    let mut pairs = vec![("name", Reply::Bulk(name.into())), ("type", Reply::text(kind))];
    pairs.extend(key.map(|key| ("key_spec_index", Reply::Integer(key))));
    pairs.extend(token.map(|token| ("token", Reply::text(token))));
    pairs.extend(since.map(|since| ("since", Reply::text(since))));
    pairs.extend(deprecated.map(|since| ("deprecated_since", Reply::text(since))));
    if !flags.is_empty() {
        pairs.push(("flags", Reply::Set(flags)));
    }
    if let Some(after) = rest.strip_prefix('(') {
        *rest = after;
        pairs.push(("arguments", arguments(rest)));
    }
    map(pairs)
}
