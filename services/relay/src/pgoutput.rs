//! The messages of PostgreSQL's plugin `pgoutput`, version 1, as far as an outbox needs them.
//!
//! A transaction is a `B` (begin), its changes, and a `C` (commit). Before the first row of a table
//! there is an `R` (relation) with the names of its columns. All values are text.

use crate::outbox::is_header;
use crate::schedule::{Aggregate, Event, Format};

const RELATION: u8 = b'R';
const INSERT: u8 = b'I';
const COMMIT: u8 = b'C';

/// A position in PostgreSQL's write-ahead log.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Debug)]
pub(crate) struct Lsn(pub(crate) u64);

/// What a message says.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Message {
    Event(Event),
    /// The transaction ends here.
    Commit(Lsn),
    Other,
}

/// Reads messages in the order in which they were written.
#[derive(Default, Debug)]
pub(crate) struct Parser {
    columns: Vec<String>,
}

struct Fields<'a>(&'a [u8]);

impl<'a> Fields<'a> {
    fn bytes(&mut self, count: usize) -> Option<&'a [u8]> {
        let (field, rest) = self.0.split_at_checked(count)?;
        self.0 = rest;
        Some(field)
    }

    fn number<const N: usize>(&mut self) -> Option<u64> {
        Some(self.bytes(N)?.iter().fold(0, |number, byte| number << 8 | u64::from(*byte)))
    }

    /// Text that ends with a zero.
    fn text(&mut self) -> Option<&'a str> {
        let end = self.0.iter().position(|byte| *byte == 0)?;
        let text = str::from_utf8(self.bytes(end)?).ok()?;
        self.bytes(1)?;
        Some(text)
    }
}

impl Parser {
    /// Reads a message. `None` if it is invalid.
    pub(crate) fn read(&mut self, message: &[u8]) -> Option<Message> {
        let mut fields = Fields(message);
        match fields.number::<1>()? as u8 {
            RELATION => {
                self.columns = relation(&mut fields)?;
                Some(Message::Other)
            }
            INSERT => event(&self.columns, &mut fields).map(Message::Event),
            COMMIT => {
                // Flags, and the position of the commit itself.
                fields.bytes(1 + 8)?;
                Some(Message::Commit(Lsn(fields.number::<8>()?)))
            }
            _ => Some(Message::Other),
        }
    }
}

fn relation(fields: &mut Fields<'_>) -> Option<Vec<String>> {
    fields.bytes(4)?;
    let _schema = fields.text()?;
    let _name = fields.text()?;
    // The identity of its replicas.
    fields.bytes(1)?;
    let count = fields.number::<2>()?;
    let column = |_| {
        fields.bytes(1)?;
        let name = fields.text()?.to_owned();
        // Its type.
        fields.bytes(4 + 4)?;
        Some(name)
    };
    (0..count).map(column).collect()
}

fn event(columns: &[String], fields: &mut Fields<'_>) -> Option<Event> {
    // The number of the table, and `N` for a new row.
    fields.bytes(4 + 1)?;
    let count = fields.number::<2>()?;
    let mut values = Vec::new();
    for _ in 0..count {
        values.push(match fields.number::<1>()? as u8 {
            b't' => {
                let len = usize::try_from(fields.number::<4>()?).ok()?;
                Some(str::from_utf8(fields.bytes(len)?).ok()?)
            }
            _ => None,
        });
    }
    let value = |name: &str| {
        let at = columns.iter().position(|column| column == name)?;
        values.get(at).copied().flatten().map(str::to_owned)
    };
    let named = columns.iter().zip(&values).filter(|(name, _)| is_header(name));
    let headers =
        named.filter_map(|(name, value)| Some((name.clone(), (*value)?.to_owned()))).collect();
    Some(Event {
        seq: value("seq")?.parse().ok()?,
        id: value("id")?,
        aggregate: Aggregate {
            kind: value("aggregatetype").unwrap_or_default(),
            id: value("aggregateid").unwrap_or_default(),
        },
        kind: value("type").unwrap_or_default(),
        payload: value("payload"),
        format: Format::default(),
        traceparent: value("traceparent"),
        headers,
    })
}

#[cfg(test)]
mod tests {
    use super::{Lsn, Message, Parser};

    const COLUMNS: [(&str, Option<&str>); 7] = [
        ("id", Some("7")),
        ("aggregatetype", Some("order")),
        ("aggregateid", Some("a")),
        ("type", Some("Paid")),
        ("payload", None),
        ("note", Some("")),
        ("seq", Some("12")),
    ];

    fn messages() -> [Vec<u8>; 3] {
        let mut relation = b"R\0\0\0\x01public\0outbox\0d\0\x07".to_vec();
        let mut insert = b"I\0\0\0\x01N\0\x07".to_vec();
        for (name, value) in COLUMNS {
            relation.extend([&[0], name.as_bytes(), &[0; 9]].concat());
            match value {
                Some(value) => {
                    insert
                        .extend([&b"t\0\0\0"[..], &[value.len() as u8], value.as_bytes()].concat());
                }
                None => insert.push(b'n'),
            }
        }
        let commit =
            [&[b'C', 0], &1_u64.to_be_bytes()[..], &[0, 0, 0, 2, 0, 0, 0, 3], &[0; 8]].concat();
        [relation, insert, commit]
    }

    #[test]
    fn rows_become_events() {
        let [relation, insert, commit] = messages();
        let mut parser = Parser::default();
        assert_eq!(parser.read(&insert), None, "the names of the columns are unknown");
        assert_eq!(parser.read(&relation), Some(Message::Other));
        let Some(Message::Event(event)) = parser.read(&insert) else { panic!("it is an event") };
        assert_eq!((event.seq, &event.id[..], &event.aggregate.id[..]), (12, "7", "a"));
        assert_eq!((&event.kind[..], event.payload, event.traceparent), ("Paid", None, None));
        assert_eq!(event.headers, [("note".to_owned(), String::new())]);
        assert_eq!(parser.read(&commit), Some(Message::Commit(Lsn(0x0000_0002_0000_0003))));
    }

    #[test]
    fn incomplete_messages_are_invalid() {
        for message in messages() {
            let mut parser = Parser::default();
            parser.read(&messages()[0]);
            for len in 0..message.len().min(18) {
                assert_eq!(parser.read(&message[..len]), None, "{len} bytes of {message:?}");
            }
        }
    }
}
