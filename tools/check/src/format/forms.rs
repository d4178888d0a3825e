//! Reads the maps of an EDN or JSON file.
//!
//! **Idea.** A file is a sequence of maps, or one list of them. Each map is read directly from the
//! window into an [`Entry`]. If the map continues after the window, the window grows and the map is
//! read again from its start.

use super::bad_input::{BadInput, Reason, ScanError};
use super::entry::{Entry, Field};
use super::event::Event;
use super::keywords::Keywords;
use super::source::Source;
use super::{edn, json, operations};
use crate::history::Value;
use std::io::BufRead;
use std::sync::Arc;

/// The syntax of the maps.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Syntax {
    /// `{:a 1}`
    Edn,
    /// `{"a": 1}`
    Json,
    /// JSON with the fields of porcupine's operations.
    Operations,
}

/// Reads events from maps.
#[derive(Debug)]
pub struct Forms<R> {
    name: Arc<str>,
    syntax: Syntax,
    source: Source<R>,
    keywords: Keywords,
    entry: Entry,
    operation: Value,
    list: List,
}

/// Whether the maps are in a list.

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum List {
    /// Nothing has been read yet.
    Unknown,
    /// The maps are not in a list.
    None,
    /// The list ends with this bracket.
    Until(u8),
    Closed,
}

/// The next item in the window, with its position.
enum Found {
    Map { start: usize, end: usize },
    End,
}

impl<R: BufRead> Forms<R> {
    /// Reads from the beginning. `name` is the file name for error messages.
    pub fn new(name: &str, syntax: Syntax, source: Source<R>) -> Self {
        let keywords = Keywords::default();
        let entry = Entry::default();
        let operation = Value::Nil;
        Forms { name: name.into(), syntax, source, keywords, entry, operation, list: List::Unknown }
    }

    /// The next event, or `None` at the end.
    ///
    /// # Errors
    /// If the next map is not an event. Nothing more can be read after an error.
    pub fn next_event(&mut self) -> Result<Option<Event>, BadInput> {
        loop {
            let list = self.list;
            let window = self.source.window();
            let ended = self.source.ended();
            let found = match self.syntax {
                Syntax::Edn => {
                    let scanner = edn::Scanner::new(window, ended, &mut self.keywords);
                    edn_map(scanner, &mut self.list, &mut self.entry)
                }
                Syntax::Json => {
                    let scanner = json::Scanner::new(window, ended, &mut self.keywords);
                    json_map(scanner, &mut self.list, |scanner| {
                        json_fields(scanner, &mut self.entry)
                    })
                }
                Syntax::Operations => {
                    let scanner = json::Scanner::new(window, ended, &mut self.keywords);
                    json_map(scanner, &mut self.list, |scanner| {
                        self.operation = scanner.value()?;
                        Ok(())
                    })
                }
            };

            match found {
                Ok(Found::End) => return Ok(None),
                Ok(Found::Map { start, end }) => {
                    let line = self.source.line_at(start);
                    self.source.consume(end);
                    let event = match self.syntax {
                        Syntax::Operations => {
                            operations::event(&self.operation, &mut self.keywords, line)
                        }
                        Syntax::Edn | Syntax::Json => self.entry.event(&mut self.keywords, line),
                    };
                    return event.map(Some).map_err(|reason| self.bad(line, reason));
                }
                Err(ScanError::Bad { at, reason }) => {
                    return Err(self.bad(self.source.line_at(at), *reason));
                }
                Err(ScanError::Incomplete) if ended => return Err(self.unclosed()),
                Err(ScanError::Incomplete) => {
                    // The form is read again from its start, so its partial results are dropped.
                    self.list = list;
                    self.entry.clear();
                    let more = self.source.more();
                    more.map_err(|error| self.bad(0, Reason::Io(error)))?;
                }
            }
        }
    }

    fn bad(&self, line: u32, reason: Reason) -> BadInput {
        BadInput { file: Arc::clone(&self.name), line, reason }
    }

    fn unclosed(&self) -> BadInput {
        let window = self.source.window();
        let is_blank = |byte: &u8| byte.is_ascii_whitespace() || *byte == b',';
        let start = window.iter().position(|byte| !is_blank(byte));
        let reason = match start {
            None => Reason::UnclosedList,
            Some(_) => Reason::Unclosed { what: "the map" },
        };
        self.bad(self.source.line_at(start.unwrap_or(window.len())), reason)
    }
}

fn edn_map(
    mut scanner: edn::Scanner<'_, '_>,
    list: &mut List,
    entry: &mut Entry,
) -> Result<Found, ScanError> {
    const WANTED: &str = "a map like {:type :invoke, …}";
    if scanner.is_over()? {
        return match list {
            List::Until(_) => Err(ScanError::Incomplete),
            _ => Ok(Found::End),
        };
    }

    // The first byte shows whether the operations are in a list.
    if *list == List::Unknown {
        *list = match scanner.peek()? {
            b'[' => List::Until(b']'),
            b'(' => List::Until(b')'),
            _ => List::None,
        };
        if *list != List::None {
            scanner.bump();
            scanner.skip_blank()?;
        }
    }

    let byte = scanner.peek()?;
    if *list == List::Until(byte) {
        *list = List::Closed;
        scanner.bump();
        if scanner.is_over()? {
            return Ok(Found::End);
        }
    }
    if *list == List::Closed {
        return Err(scanner.unexpected(scanner.at(), "nothing more after the list of operations"));
    }

    let start = scanner.at();
    if byte == b'#' {
        // A record, such as `#jepsen.history.Op{…}`.
        scanner.tag()?;
        scanner.skip_blank()?;
    }
    if scanner.peek()? != b'{' {
        return Err(scanner.unexpected(scanner.at(), WANTED));
    }

    scanner.bump();
    edn_fields(&mut scanner, entry)?;
    Ok(Found::Map { start, end: scanner.at() })
}

fn edn_fields(scanner: &mut edn::Scanner<'_, '_>, entry: &mut Entry) -> Result<(), ScanError> {
    loop {
        scanner.skip_blank()?;
        let field = match scanner.peek()? {
            b'}' => {
                scanner.bump();
                return Ok(());
            }
            b':' => {
                scanner.bump();
                Field::of(scanner.token()?.as_bytes())
            }
            b'"' => scanner.value()?.as_word().and_then(|word| Field::of(word.as_bytes())),
            _ => {
                scanner.skip()?;
                None
            }
        };
        scanner.skip_blank()?;
        if scanner.peek()? == b'}' {
            return Err(scanner.unexpected(scanner.at(), "a value for the map's last key"));
        }
        match field {
            Some(field) => entry.set(field, scanner.value()?),
            None => scanner.skip()?,
        }
    }
}

fn json_map<'a, 'w>(
    mut scanner: json::Scanner<'a, 'w>,
    list: &mut List,
    map: impl FnOnce(&mut json::Scanner<'a, 'w>) -> Result<(), ScanError>,
) -> Result<Found, ScanError> {
    if scanner.is_over()? {
        return match list {
            List::Until(_) => Err(ScanError::Incomplete),
            _ => Ok(Found::End),
        };
    }
    if *list == List::Unknown {
        *list = if scanner.peek()? == b'[' { List::Until(b']') } else { List::None };
        if *list != List::None {
            scanner.bump();
            scanner.skip_blank()?;
        }
    }
    let byte = scanner.peek()?;
    if *list == List::Until(byte) {
        *list = List::Closed;
        scanner.bump();
        if scanner.is_over()? {
            return Ok(Found::End);
        }
    }
    if *list == List::Closed {
        return Err(scanner.unexpected(scanner.at(), "nothing more after the list of operations"));
    }
    let start = scanner.at();
    if byte != b'{' {
        return Err(scanner.unexpected(start, "an object like {\"type\": \"invoke\", …}"));
    }
    map(&mut scanner)?;
    Ok(Found::Map { start, end: scanner.at() })
}

fn json_fields(scanner: &mut json::Scanner<'_, '_>, entry: &mut Entry) -> Result<(), ScanError> {
    scanner.each(b'}', |scanner| {
        let field = Field::of(scanner.key()?.trim_start_matches(':').as_bytes());
        match field {
            Some(field) => entry.set(field, scanner.value()?),
            None => scanner.skip()?,
        }
        Ok(())
    })
}
