//! Simulated game servers: some raise scores at a steady rate, one reads ranks. If a client loses
//! its node, it continues with the next one.

use super::meter::Meter;
use super::players::{BOARD, Share, name};
use quorate_redis_client::RedisLink;
use quorate_resp::Reply;
use quorate_types::Rng;
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use tokio::runtime::{Builder, Runtime};
use tokio::time::timeout;

/// Players that are added to the leaderboard in one batch at the start.
const LOADED_TOGETHER: usize = 1_000;
/// Updates in one batch.
const BATCH: usize = 32;
/// A client that is further behind its schedule halves its rate. A failover on an idle machine is
/// shorter.
const BACKLOG_MAX: Duration = Duration::from_millis(500);
/// Each quick response multiplies the time between two batches by this, until the client has its
/// full rate again.
const SPEEDUP: f64 = 0.9;
/// Pause after a node has not responded.
const PAUSE: Duration = Duration::from_millis(20);
/// Pause between two batches of reads.
const READ_PAUSE: Duration = Duration::from_millis(2);
/// Longer than a node takes to respond, even without a leader.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);
/// Give up after this time without success.
const TIMEOUT: Duration = Duration::from_secs(60);
/// Maximum initial points of a player: the demo starts in the middle of a season.
const POINTS_BEFORE_MAX: u64 = 1_000_000;
/// Maximum points of one update.
const POINTS_MAX: u64 = 1_000;

/// What all clients share.
pub(super) struct Game {
    /// The nodes' addresses for Redis clients.
    pub(super) nodes: Vec<SocketAddr>,
    pub(super) players: usize,
    pub(super) meter: Meter,
    pub(super) is_over: AtomicBool,
    /// The nodes have been stopped: do not contact them again.
    pub(super) is_stopped: AtomicBool,
}

/// A client's connection to the leader, or to a follower if the client only reads.
///
/// On the leader, a read waits for the writes before it. A follower serves what is committed.
struct Line<'a> {
    game: &'a Game,
    only_reads: bool,
    /// The node to connect to next.
    next: usize,
    link: Option<RedisLink>,
    /// Each client has its own thread, because the timers of a runtime would add up to a
    /// millisecond to each latency.
    runtime: Rc<Runtime>,
}

impl<'a> Line<'a> {
    fn new(game: &'a Game, only_reads: bool, first: usize) -> Result<Self, String> {
        let runtime = Builder::new_current_thread()
            .enable_all()
            .build()
            .map_err(|error| error.to_string())?;
        Ok(Line { game, only_reads, next: first, link: None, runtime: Rc::new(runtime) })
    }

    /// Sends `requests` until they succeed. Each one may be executed twice without harm.
    fn exchange(&mut self, requests: &[Vec<Vec<u8>>]) -> Result<Vec<Reply>, String> {
        let since = Instant::now();
        let runtime = self.runtime.clone();
        loop {
            let outcome = runtime
                .block_on(async { timeout(RESPONSE_TIMEOUT, self.attempt(requests)).await? });
            let (why, leader) = match outcome {
                Ok(replies) => match replies.iter().find(|reply| reply.is_error()) {
                    None => return Ok(replies),
                    Some(refused) => (format!("{refused:?}"), self.elsewhere(refused)),
                },
                Err(error) => (error.to_string(), None),
            };
            if since.elapsed() > TIMEOUT || self.game.is_stopped.load(Ordering::Relaxed) {
                return Err(format!("no node serves clients: {why}"));
            }
            self.link = None;
            if let Some(leader) = leader {
                self.next = leader;
                continue;
            }
            self.game.meter.repeated();
            self.next += 1;
            std::thread::sleep(PAUSE);
        }
    }

    /// The leader that this error reply names, if any.
    fn elsewhere(&self, refused: &Reply) -> Option<usize> {
        let Reply::Error(text) = refused else { return None };
        let address =
            str::from_utf8(text).ok()?.strip_prefix("MOVED ")?.split(' ').nth(1)?.parse().ok()?;
        self.game.nodes.iter().position(|node| *node == address)
    }

    async fn open(&mut self) -> io::Result<RedisLink> {
        let node = |at: usize| self.game.nodes[at % self.game.nodes.len()];
        if self.only_reads && is_leader(node(self.next)).await? {
            self.next += 1;
        }
        let mut link = connect(node(self.next)).await?;
        if self.only_reads {
            link.send_request(&[b"READONLY"]).await?;
        }
        Ok(link)
    }

    async fn attempt(&mut self, requests: &[Vec<Vec<u8>>]) -> io::Result<Vec<Reply>> {
        let mut link = match self.link.take() {
            Some(link) => link,
            None => self.open().await?,
        };
        for request in requests {
            let arguments: Vec<&[u8]> = request.iter().map(Vec::as_slice).collect();
            link.put(&arguments);
        }
        let replies = link.exchange().await?;
        self.link = Some(link);
        Ok(replies)
    }
}

pub(super) async fn connect(node: SocketAddr) -> io::Result<RedisLink> {
    RedisLink::open(&node.to_string(), None).await
}

/// Whether the node reports that it is the leader.
pub(super) async fn is_leader(node: SocketAddr) -> io::Result<bool> {
    let role = connect(node).await?.send_request(&[b"ROLE"]).await?;
    Ok(
        matches!(role, Reply::Array(fields) if fields.first() == Some(&Reply::Bulk("master".into()))),
    )
}

fn args(args: &[&[u8]]) -> Vec<Vec<u8>> {
    args.iter().map(|arg| arg.to_vec()).collect()
}

/// Adds a client's players to the leaderboard, each with some points.
///
/// # Errors
/// If no node serves clients.
pub(super) fn load(game: &Game, number: usize, share: &mut Share) -> Result<(), String> {
    let mut rng = Rng::new(number as u64);
    let mut line = Line::new(game, false, number)?;
    let mut at = 0;
    while at < share.len() {
        let end = (at + LOADED_TOGETHER).min(share.len());
        let mut request = args(&[b"ZADD", BOARD, b"GT"]);
        let mut scores = Vec::new();
        for player in at..end {
            let (name, score) = share.raise(player, rng.between(1, POINTS_BEFORE_MAX));
            request.extend([score.to_string().into_bytes(), name.into_bytes()]);
            scores.push((player, score));
        }
        line.exchange(&[request])?;
        scores.into_iter().for_each(|(player, score)| share.acknowledge(player, score));
        at = end;
    }
    Ok(())
}

/// Raises scores until the demo ends: at the given rate, or as fast as the cluster allows.
///
/// # Errors
/// As [`load`].
pub(super) fn update(
    game: &Game,
    number: usize,
    share: &mut Share,
    per_second: f64,
) -> Result<(), String> {
    let mut rng = Rng::new(!(number as u64));
    let mut line = Line::new(game, false, number)?;
    let wanted = Duration::from_secs_f64(BATCH as f64 / per_second);
    let mut interval = wanted;
    // Clients start at different times within the interval.
    let mut due = Instant::now() + interval.mul_f64(number as f64 / 16.0 % 1.0);

    while !game.is_over.load(Ordering::Relaxed) {
        std::thread::sleep(due.saturating_duration_since(Instant::now()));
        let mut requests = Vec::new();
        let mut scores = Vec::new();
        for _ in 0..BATCH {
            let player = rng.below(share.len() as u64) as usize;
            let (name, score) = share.raise(player, rng.between(1, POINTS_MAX));
            requests.push(args(&[
                b"ZADD",
                BOARD,
                b"GT",
                score.to_string().as_bytes(),
                name.as_bytes(),
            ]));
            scores.push((player, score));
        }

        line.exchange(&requests)?;
        game.meter.updated(BATCH, due.elapsed());
        for (player, score) in scores {
            share.acknowledge(player, score);
        }

        // A backlog would grow for as long as the demo runs, and the latencies would show nothing
        // else.
        if due.elapsed() > BACKLOG_MAX {
            interval = (interval * 2).min(BACKLOG_MAX).max(wanted);
            due = Instant::now();
        } else if due.elapsed() < interval / 2 {
            interval = interval.mul_f64(SPEEDUP).max(wanted);
        }
        due += interval;
    }
    Ok(())
}

/// Alternately reads a player's rank and the top hundred.
///
/// # Errors
/// As [`load`].
pub(super) fn read(game: &Game) -> Result<(), String> {
    let mut rng = Rng::new(7);
    let mut line = Line::new(game, true, 0)?;
    while !game.is_over.load(Ordering::Relaxed) {
        let player = name(rng.below(game.players as u64) as usize);
        let own_rank = args(&[b"ZREVRANK", BOARD, player.as_bytes()]);
        let top = args(&[b"ZREVRANGE", BOARD, b"0", b"99", b"WITHSCORES"]);
        for request in [own_rank, top] {
            let since = Instant::now();
            line.exchange(&[request])?;
            game.meter.read(since.elapsed());
        }
        std::thread::sleep(READ_PAUSE);
    }
    Ok(())
}
