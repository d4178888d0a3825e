//! Checks the leaderboard at the end: no acknowledged score may be lost, and every rank must be
//! exact.

use super::clients::connect;
use super::players::{BOARD, Score, name};
use quorate_resp::Reply;
use std::net::SocketAddr;

/// Players to read at once.
const PAGE: usize = 10_000;

/// Reads the whole leaderboard from one node, and compares it with what the clients know.
///
/// # Errors
/// What is wrong with the leaderboard, or why it cannot be read.
pub(super) async fn check(node: SocketAddr, known: &[Score]) -> Result<(), String> {
    let mut link = connect(node).await.map_err(|error| format!("{node}: {error}"))?;
    link.send_request(&[b"READONLY"]).await.map_err(|error| format!("{node}: {error}"))?;
    let mut board = Vec::with_capacity(known.len());
    while board.len() < known.len() {
        let from = board.len().to_string();
        let to = (board.len() + PAGE - 1).to_string();
        let reply = link
            .send_request(&[b"ZREVRANGE", BOARD, from.as_bytes(), to.as_bytes(), b"WITHSCORES"])
            .await;
        let page = entries(&reply.map_err(|error| format!("{node}: {error}"))?)?;
        if page.is_empty() {
            return Err(format!("{node} has {} of {} players", board.len(), known.len()));
        }
        board.extend(page);
    }
    check_scores(&board, known)?;
    for (from, page) in board.chunks(PAGE).enumerate() {
        for (player, _) in page {
            link.put(&[b"ZREVRANK", BOARD, name(*player).as_bytes()]);
        }
        let ranks = link.exchange().await.map_err(|error| format!("{node}: {error}"))?;
        for ((position, (player, _)), rank) in page.iter().enumerate().zip(ranks) {
            let position = i64::try_from(from * PAGE + position).unwrap_or(i64::MAX);
            if rank != Reply::Integer(position) {
                return Err(format!(
                    "{} is at rank {position}, but its reported rank is {rank:?}",
                    name(*player)
                ));
            }
        }
    }
    Ok(())
}

/// Members with their scores.
fn entries(reply: &Reply) -> Result<Vec<(usize, u64)>, String> {
    let Reply::Array(parts) = reply else {
        return Err(format!("invalid list of players: {reply:?}"));
    };
    let number = |part: &Reply| {
        let Reply::Bulk(text) = part else { return None };
        std::str::from_utf8(text).ok()?.trim_start_matches("player:").parse::<usize>().ok()
    };
    let entry = |pair: &[Reply]| Some((number(pair.first()?)?, number(pair.get(1)?)? as u64));
    let entries: Option<Vec<_>> = parts.chunks(2).map(entry).collect();
    entries.ok_or_else(|| "the leaderboard contains an unknown player".to_owned())
}

/// Checks that the leaderboard is sorted, contains every player once, and has no score below the
/// acknowledged or above the sent one.
fn check_scores(board: &[(usize, u64)], known: &[Score]) -> Result<(), String> {
    // If two scores are equal, the greater name comes first, as in Redis.
    if let Some(pair) =
        board.windows(2).find(|pair| (pair[0].1, pair[0].0) <= (pair[1].1, pair[1].0))
    {
        return Err(format!(
            "{} is ranked before {} with fewer points",
            name(pair[0].0),
            name(pair[1].0)
        ));
    }
    let mut seen = vec![false; known.len()];
    for (player, score) in board {
        let Some(known) = known.get(*player) else {
            return Err(format!("nobody sent {}", name(*player)));
        };
        if *score < known.acknowledged {
            return Err(format!(
                "{} has {score} points, but {} were acknowledged: an update was lost",
                name(*player),
                known.acknowledged
            ));
        }
        if *score > known.sent {
            return Err(format!("{} has {score} points, which nobody sent", name(*player)));
        }
        if std::mem::replace(&mut seen[*player], true) {
            return Err(format!("{} is on the leaderboard twice", name(*player)));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::{Score, check_scores};

    #[test]
    fn a_lost_score_and_a_wrong_order_are_found() {
        let known =
            [(5, 5), (7, 9), (5, 5)].map(|(acknowledged, sent)| Score { acknowledged, sent });
        let check = |board: &[(usize, u64)]| check_scores(board, &known).err();
        assert_eq!(check(&[(1, 7), (2, 5), (0, 5)]), None);
        assert_eq!(check(&[(1, 9), (2, 5), (0, 5)]), None, "an update without an answer may count");
        assert!(check(&[(1, 6), (2, 5), (0, 5)]).is_some_and(|why| why.contains("lost")));
        assert!(check(&[(1, 10), (2, 5), (0, 5)]).is_some_and(|why| why.contains("nobody sent")));
        assert!(check(&[(1, 7), (0, 5), (2, 5)]).is_some_and(|why| why.contains("before")));
    }
}
