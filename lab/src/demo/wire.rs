//! A connection of a Redis client to a node. It sends requests together and receives the responses in order.

use quorate_resp::{Reply, ReplyLimits, ReplyParser, put_request};
use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// Longer than a node takes to respond, even without a leader.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);
const READ_LEN_BYTES: usize = 64 << 10;

pub(super) struct Wire {
    stream: TcpStream,
    parser: ReplyParser,
    out: Vec<u8>,
    /// Requests without a response.
    open: usize,
}

impl Wire {
    /// Connects, or fails within a second.
    pub(super) fn open(address: SocketAddr) -> io::Result<Wire> {
        let stream = TcpStream::connect_timeout(&address, CONNECT_TIMEOUT)?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(ANSWER_TIMEOUT))?;
        stream.set_write_timeout(Some(ANSWER_TIMEOUT))?;
        Ok(Wire { stream, parser: ReplyParser::new(ReplyLimits::default()), out: Vec::new(), open: 0 })
    }

    /// Adds a request to the next batch.
    pub(super) fn put(&mut self, request: &[&[u8]]) {
        put_request(&mut self.out, request);
        self.open += 1;
    }

    /// Sends the batch and waits for all responses.
    ///
    /// # Errors
    /// If the network fails or a response is invalid. Any of the requests may have been executed.
    pub(super) fn exchange(&mut self) -> io::Result<Vec<Reply>> {
        self.stream.write_all(&self.out)?;
        self.out.clear();
        let mut replies = Vec::with_capacity(self.open);
        let mut piece = [0; READ_LEN_BYTES];
        while replies.len() < self.open {
            match self.parser.next_reply().map_err(io::Error::other)? {
                Some(reply) => replies.push(reply),
                None => match self.stream.read(&mut piece)? {
                    0 => return Err(io::ErrorKind::UnexpectedEof.into()),
                    len => self.parser.feed(&piece[..len]),
                },
            }
        }
        self.open = 0;
        Ok(replies)
    }

    /// Sends a single request.
    ///
    /// # Errors
    /// As [`Wire::exchange`].
    pub(super) fn ask(&mut self, request: &[&[u8]]) -> io::Result<Reply> {
        self.put(request);
        Ok(self.exchange()?.swap_remove(0))
    }

    /// Whether the node reports that it is the leader.
    ///
    /// # Errors
    /// As [`Wire::exchange`].
    pub(super) fn is_at_leader(&mut self) -> io::Result<bool> {
        let role = self.ask(&[b"ROLE"])?;
        Ok(matches!(role, Reply::Array(parts) if parts.first() == Some(&Reply::Bulk("master".into()))))
    }
}
