//! Reads a history in any known format.

use super::assembly::Assembly;
use super::bad_input::{BadInput, Reason};
use super::detect::{DETECT_BYTES, detect};
use super::event::{Event, EventKind};
use super::forms::{Forms, Syntax};
use super::keywords::Keywords;
use super::source::Source;
use super::{Format, porcupine};
use crate::history::History;
use std::io::BufRead;
use std::sync::Arc;

/// A history, and its format.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Loaded {
    pub history: History,
    pub format: Format,
}

/// Reads a history. `name` is the file name for error messages.
///
/// Events whose indices do not ascend are sorted by index if all events have one.
///
/// # Errors
/// If the bytes are not a valid history.
pub fn read(name: &str, bytes: &[u8]) -> Result<Loaded, BadInput> {
    read_as(name, bytes, None)
}

/// Like [`read`], with a given format.
///
/// # Errors
/// If the bytes are not a valid history in that format.
pub fn read_as(name: &str, bytes: &[u8], format: Option<Format>) -> Result<Loaded, BadInput> {
    match read_from(name, bytes, format) {
        Err(BadInput { reason: Reason::OutOfOrder { .. }, .. }) => read_sorted(name, bytes, format),
        other => other,
    }
}

/// Like [`read_as`], from a file that may be larger than memory.
///
/// # Errors
/// If the bytes are not a valid history, or if event indices do not ascend
/// ([`Reason::OutOfOrder`]). [`read_as`] handles the latter.
pub fn read_from(
    name: &str,
    reader: impl BufRead,
    format: Option<Format>,
) -> Result<Loaded, BadInput> {
    let (source, format) = open(name, reader, format)?;
    let mut assembly = Assembly::new(true);
    for event in Events::new(name, format, source) {
        assembly.push(event?).map_err(|(line, reason)| bad(name, line, reason))?;
    }
    let history = assembly.finish().map_err(|(line, reason)| bad(name, line, reason))?;
    Ok(Loaded { history, format })
}

/// Reads events and sorts them by index.
fn read_sorted(name: &str, bytes: &[u8], format: Option<Format>) -> Result<Loaded, BadInput> {
    let (source, format) = open(name, bytes, format)?;
    let mut events = Events::new(name, format, source).collect::<Result<Vec<Event>, _>>()?;
    let is_header = |event: &Event| matches!(event.what, EventKind::Header(_));
    if events.iter().all(|event| event.index.is_some() || is_header(event)) {
        events.sort_by_key(|event| event.index);
    }
    let mut assembly = Assembly::new(false);
    for event in events {
        assembly.push(event).map_err(|(line, reason)| bad(name, line, reason))?;
    }
    let history = assembly.finish().map_err(|(line, reason)| bad(name, line, reason))?;
    Ok(Loaded { history, format })
}

fn open<R: BufRead>(
    name: &str,
    reader: R,
    format: Option<Format>,
) -> Result<(Source<R>, Format), BadInput> {
    let mut source = Source::new(reader);
    while source.window().len() < DETECT_BYTES && !source.ended() {
        source.more().map_err(|error| bad(name, 0, Reason::Io(error)))?;
    }
    let is_empty = source.ended() && source.window().trim_ascii().is_empty();
    let unknown =
        || if is_empty { bad(name, 0, Reason::Empty) } else { bad(name, 1, Reason::Unrecognised) };
    let format = format.or_else(|| detect(source.window())).ok_or_else(unknown)?;
    const BYTE_ORDER_MARK: &[u8] = b"\xEF\xBB\xBF";
    if source.window().starts_with(BYTE_ORDER_MARK) {
        source.consume(BYTE_ORDER_MARK.len());
    }
    Ok((source, format))
}

fn bad(name: &str, line: u32, reason: Reason) -> BadInput {
    BadInput { file: name.into(), line, reason }
}

/// Iterates over the events of a file. It ends after an error.
#[derive(Debug)]
struct Events<R> {
    name: Arc<str>,
    reader: Reader<R>,
    is_over: bool,
}

#[derive(Debug)]
enum Reader<R> {
    Forms(Forms<R>),
    Lines(Source<R>, Keywords),
}

impl<R: BufRead> Events<R> {
    fn new(name: &str, format: Format, source: Source<R>) -> Self {
        let reader = match format {
            Format::Edn => Reader::Forms(Forms::new(name, Syntax::Edn, source)),
            Format::Json | Format::JsonLines => {
                Reader::Forms(Forms::new(name, Syntax::Json, source))
            }
            Format::Operations => Reader::Forms(Forms::new(name, Syntax::Operations, source)),
            Format::PorcupineLog => Reader::Lines(source, Keywords::default()),
        };
        Events { name: name.into(), reader, is_over: false }
    }

    fn step(&mut self) -> Result<Option<Event>, BadInput> {
        match &mut self.reader {
            Reader::Forms(forms) => forms.next_event(),
            Reader::Lines(source, keywords) => next_line_event(source, keywords)
                .map_err(|(line, reason)| bad(&self.name, line, reason)),
        }
    }
}

impl<R: BufRead> Iterator for Events<R> {
    type Item = Result<Event, BadInput>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.is_over {
            return None;
        }
        let event = self.step();
        self.is_over = !matches!(event, Ok(Some(_)));
        event.transpose()
    }
}

/// The next event of a log. Skips lines without an event.
fn next_line_event<R: BufRead>(
    source: &mut Source<R>,
    keywords: &mut Keywords,
) -> Result<Option<Event>, (u32, Reason)> {
    loop {
        let window = source.window();
        let line = source.line();
        let length = match window.iter().position(|byte| *byte == b'\n') {
            Some(length) => length,
            None if source.ended() => window.len(),
            None => {
                source.more().map_err(|error| (line, Reason::Io(error)))?;
                continue;
            }
        };
        if length == 0 && window.is_empty() {
            return Ok(None);
        }
        let text = std::str::from_utf8(&window[..length]).map_err(|_| (line, Reason::NotUtf8))?;
        let event = porcupine::event(text, keywords, line).map_err(|reason| (line, reason))?;
        let taken = (length + 1).min(window.len());
        source.consume(taken);
        if event.is_some() {
            return Ok(event);
        }
    }
}
