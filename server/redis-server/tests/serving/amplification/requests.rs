//! Builds requests from the syntax of commands, with extreme numbers and repeated arguments.

use bytes::Bytes;
use quorate_types::Rng;

const MANUAL: &str = include_str!("../../../src/commands/manual.txt");

/// The manual has no syntax for these.
const SUBCOMMANDS: [(&str, &str); 6] = [
    (
        "function",
        "do:oneof(DUMP STATS FLUSH list:block(LIST WITHCODE?) load:block(LOAD REPLACE library:string))",
    ),
    ("memory", "USAGE key:key"),
    ("object", "do:oneof(ENCODING REFCOUNT IDLETIME) key:key"),
    ("script", "do:oneof(FLUSH load:block(LOAD script:string) exists:block(EXISTS sha1:string*))"),
    (
        "xgroup",
        "do:oneof(of:block(do:oneof(CREATE SETID) key:key group:string id:string) \
         of:block(do:oneof(CREATECONSUMER DELCONSUMER) key:key group:string consumer:string) \
         of:block(DESTROY key:key group:string))",
    ),
    (
        "xinfo",
        "do:oneof(of:block(GROUPS key:key) of:block(CONSUMERS key:key group:string) \
         of:block(STREAM key:key FULL? count:integer=COUNT?))",
    ),
];

pub const SCRIPT: &str = "return #ARGV";
pub const LIBRARY: &str = "#!lua name=all\n\
    redis.register_function{function_name='f', callback=function(k, a) return #a end, flags={'no-writes'}}";
const INTEGERS: &str =
    "0 0 1 1 2 -1 -1 1000 100000 -1048576 33554431 4294967295 9223372036854775807";

/// An argument of a command's syntax.
struct Argument<'a> {
    name: &'a str,
    kind: &'a str,
    arg: Option<&'a str>,
    marks: &'a str,
    parts: Vec<Argument<'a>>,
}

/// Parses arguments up to the next closing parenthesis.
fn parse<'a>(text: &mut &'a str) -> Vec<Argument<'a>> {
    let mut all = Vec::new();
    while !text.is_empty() && !text.starts_with(')') {
        let (head, rest) = text.split_at(text.find([' ', '(', ')']).unwrap_or(text.len()));
        *text = rest;
        let mut parts = Vec::new();
        if let Some(inner) = text.strip_prefix('(') {
            *text = inner;
            parts = parse(text);
            *text = &text[1..];
        }
        *text = text.trim_start();
        let (head, marks) = head.split_at(
            head.trim_end_matches(['?', '*', '+']).len() + usize::from(head.ends_with("=*")),
        );
        let head = head.split('@').next().unwrap();
        let (head, arg) =
            head.split_once('=').map_or((head, None), |(head, arg)| (head, Some(arg)));
        let (name, kind) = head.split_once(':').unwrap_or((head, "word"));
        all.push(Argument {
            name,
            kind: kind.split(['#', '~']).next().unwrap(),
            arg,
            marks,
            parts,
        });
    }
    all
}

/// The names of all commands and subcommands in the manual.
pub fn names() -> impl Iterator<Item = &'static str> {
    MANUAL
        .lines()
        .filter(|line| !line.starts_with([' ', '#']))
        .filter_map(|line| line.split(' ').next())
}

fn syntax(name: &str) -> Vec<Argument<'static>> {
    let entry = MANUAL.lines().skip_while(|line| line.split(' ').next() != Some(name)).skip(1);
    let own = entry
        .take_while(|line| line.starts_with(' '))
        .find_map(|line| line.strip_prefix("  arguments "));
    let other =
        SUBCOMMANDS.iter().find(|(container, _)| *container == name).map(|(_, syntax)| *syntax);
    parse(&mut other.or(own).unwrap_or_default())
}

/// The values for arguments.
pub struct Args {
    /// The keys that the command is made for, and all keys.
    pub keys: (Vec<Bytes>, Vec<Bytes>),
    pub long: Bytes,
    pub digest: Bytes,
    /// Results of `DUMP`.
    pub dumps: Vec<Bytes>,
}

struct Builder<'a> {
    args: &'a Args,
    rng: Rng,
    repeats: usize,
    out: Vec<Bytes>,
}

/// Different requests for a command. The same seed gives the same ones.
pub fn requests<'a>(
    name: &'a str,
    args: &'a Args,
    count: u64,
) -> impl Iterator<Item = Vec<Bytes>> + 'a {
    let syntax = syntax(name);
    (0..count).map(move |seed| {
        let out = name.split('|').map(|arg| Bytes::from(arg.to_owned())).collect();
        let mut builder =
            Builder { args, rng: Rng::new(seed), repeats: [1, 1, 2, 400][seed as usize % 4], out };
        syntax.iter().for_each(|argument| builder.add(argument));
        builder.out
    })
}

impl Builder<'_> {
    fn add(&mut self, argument: &Argument<'_>) {
        // The number of keys must be right.
        if argument.marks.contains('?') && argument.name != "key" && self.rng.chance(2, 3)
            || argument.marks == "?" && argument.name == "key" && self.rng.chance(2, 3)
        {
            return;
        }
        let with_arg = self.out.len();
        self.out.extend(argument.arg.map(|arg| Bytes::from(arg.to_owned())));
        let start = if argument.marks.contains('+') { with_arg } else { self.out.len() };
        match argument.kind {
            "pure-token" => {}
            "word" => self.out.push(argument.name.to_owned().into()),
            "block" => argument.parts.iter().for_each(|part| self.add(part)),
            "oneof" => {
                let chosen = self.rng.below(argument.parts.len() as u64);
                self.add(&argument.parts[chosen as usize]);
            }
            _ => {
                let value = self.value(argument);
                self.out.push(value);
            }
        }
        if argument.marks.contains('*') {
            let end = self.out.len();
            (1..self.repeats).for_each(|_| self.out.extend_from_within(start..end));
        }
    }

    fn one_of(&mut self, all: &[Bytes]) -> Bytes {
        all[self.rng.below(all.len() as u64) as usize].clone()
    }

    fn value(&mut self, argument: &Argument<'_>) -> Bytes {
        let Args { keys: (own_keys, all_keys), long, digest, dumps } = self.args;
        let choices = match (argument.kind, argument.name) {
            ("key", _) if self.rng.chance(1, 5) => return self.one_of(all_keys),
            ("key", _) => return self.one_of(own_keys),
            (_, "numkeys") => return self.repeats.to_string().into(),
            (_, "serialized-value") => return self.one_of(dumps),
            (_, "sha1") => return digest.clone(),
            (_, "script") => return SCRIPT.into(),
            (_, "library") => return LIBRARY.into(),
            (_, "function") => "f",
            (_, "bit" | "longitude" | "latitude") => "0 1",
            ("integer" | "unix-time", _) => INTEGERS,
            (_, "radius" | "width" | "height") => "1 20000 1e9",
            ("double", _) => "0 1 1 -inf inf 1e308 1e4000",
            ("pattern", _) => "* * # *a*a*a*b text:* hash:*->1",
            (_, "min" | "start") => "0 0 - - [1 -inf",
            (_, "max" | "stop" | "end") => "-1 + + (2 +inf",
            (_, "id" | "last-id" | "threshold" | "min-idle-time" | "max_deleted_entry_id") => {
                "0 0 1-1 > $ 9999999999999"
            }
            (_, "encoding") => "u8 i64",
            (_, "operation") => "or not",
            (_, "group") => "g g g other",
            (_, "season") => "60 day",
            (_, "command-name" | "command") => "client",
            _ if self.rng.chance(1, 4) => return long.clone(),
            _ => "1 1 1 1999 other",
        };
        self.one_of(&choices.split(' ').map(Bytes::from).collect::<Vec<_>>())
    }
}
