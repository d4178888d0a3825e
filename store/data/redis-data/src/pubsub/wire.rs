//! The encoding of messages between nodes.
//!
//! ```text
//! ┌─────────┬─────────────────────────────────────────────────────────────────────────────────────────────┐
//! │ 1: kind │ 1 → 1: kind of channel, varint: keyspace, bytes: channel, bytes: payload                    │
//! │         │ 2 → varints: incarnation, round, after, until, last, notifications with their version,      │
//! │         │     version of the pause, twice its ms plus 1 if only writes wait; count, then for each     │
//! │         │     topic 1: kind, varint: keyspace, bytes: name, varint: subscribers                       │
//! │         │ 3 → varints: incarnation, round, until                                                      │
//! │         │ 4 → a `FeedMessage`                                                                         │
//! └─────────┴─────────────────────────────────────────────────────────────────────────────────────────────┘
//! ```

use crate::pubsub::exchange::{Pause, PeerMessage, Setting, Subscribers};
use crate::pubsub::notifications::Notifications;
use crate::pubsub::topic::{Kind, Message, Topic};
use quorate_types::codec::{Codec, DecodeError, Reader, Write};

const PUBLISHED: u8 = 1;
const SUBSCRIBERS: u8 = 2;
const RECEIVED: u8 = 3;
const FEED: u8 = 4;

impl PeerMessage {
    /// The approximate encoded size.
    #[must_use]
    pub fn len_bytes(&self) -> usize {
        match self {
            PeerMessage::Published(message) => message.channel.len() + message.payload.len(),
            PeerMessage::Subscribers(news) => {
                news.counts.iter().map(|(topic, _)| topic.name.len()).sum()
            }
            PeerMessage::Received { .. } => 0,
            PeerMessage::Feed(message) => message.len_bytes(),
        }
    }

    /// Appends the message's bytes.
    pub fn encode(&self, out: &mut Vec<u8>) {
        match self {
            PeerMessage::Published(Message { keyspace, kind, channel, payload }) => {
                out.put_u8(PUBLISHED);
                out.put_u8(*kind as u8);
                keyspace.encode(out);
                out.put_bytes(channel);
                out.put_bytes(payload);
            }
            PeerMessage::Subscribers(news) => {
                let Subscribers {
                    incarnation,
                    round,
                    after,
                    until,
                    last,
                    notifications,
                    pause,
                    counts,
                } = news;
                out.put_u8(SUBSCRIBERS);
                let bits = notifications.value.bits().into();
                let numbers =
                    [*incarnation, *round, *after, *until, *last, notifications.version, bits];
                let Pause { left_ms, only_writes } = pause.value;
                let pause = [pause.version, left_ms << 1 | u64::from(only_writes)];
                let numbers = numbers.into_iter().chain(pause).chain([counts.len() as u64]);
                numbers.for_each(|number| out.put_varint(number));
                for (topic, count) in counts {
                    out.put_u8(topic.kind as u8);
                    topic.keyspace.encode(out);
                    out.put_bytes(&topic.name);
                    out.put_varint(*count);
                }
            }
            PeerMessage::Feed(message) => {
                out.put_u8(FEED);
                message.encode(out);
            }
            PeerMessage::Received { incarnation, round, until } => {
                out.put_u8(RECEIVED);
                [*incarnation, *round, *until]
                    .into_iter()
                    .for_each(|number| out.put_varint(number));
            }
        }
    }

    /// Reads what [`PeerMessage::encode`] wrote.
    ///
    /// # Errors
    /// [`DecodeError`] for anything else.
    pub fn decode(reader: &mut Reader) -> Result<PeerMessage, DecodeError> {
        Ok(match reader.u8()? {
            PUBLISHED => {
                let kind = kind(reader)?;
                if kind == Kind::Pattern {
                    return Err(DecodeError::Invalid { field: "kind of channel" });
                }
                let (keyspace, channel, payload) = reader.read()?;
                PeerMessage::Published(Message { keyspace, kind, channel, payload })
            }
            SUBSCRIBERS => {
                let incarnation = reader.varint()?;
                let round = reader.varint()?;
                let after = reader.varint()?;
                let until = reader.varint()?;
                let last = reader.varint()?;

                let version = reader.varint()?;
                let bits = u16::try_from(reader.varint()?);
                let bits = bits.map_err(|_| DecodeError::Invalid { field: "notifications" })?;
                let notifications = Setting { version, value: Notifications::from_bits(bits) };

                let version = reader.varint()?;
                let value = reader.varint()?;
                let pause = Setting {
                    version,
                    value: Pause { left_ms: value >> 1, only_writes: value & 1 == 1 },
                };

                let count = reader.varint()?;
                let mut counts = Vec::new();
                for _ in 0..count {
                    let topic = Topic {
                        kind: kind(reader)?,
                        keyspace: reader.read()?,
                        name: reader.bytes()?,
                    };
                    counts.push((topic, reader.varint()?));
                }

                let news = Subscribers {
                    incarnation,
                    round,
                    after,
                    until,
                    last,
                    notifications,
                    pause,
                    counts,
                };
                PeerMessage::Subscribers(news)
            }
            RECEIVED => PeerMessage::Received {
                incarnation: reader.varint()?,
                round: reader.varint()?,
                until: reader.varint()?,
            },
            FEED => PeerMessage::Feed(reader.read()?),
            _ => return Err(DecodeError::Invalid { field: "kind of a pub/sub message" }),
        })
    }
}

fn kind(reader: &mut Reader) -> Result<Kind, DecodeError> {
    let kind = Kind::ALL.get(usize::from(reader.u8()?));
    kind.copied().ok_or(DecodeError::Invalid { field: "kind of a topic" })
}
