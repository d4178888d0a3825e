//! A prefetched batch of commands has the same result as the commands one by one.

#![expect(clippy::unwrap_used, reason = "helpers of tests may panic")]

use quorate_redis_data::{Command, Dataset, Evaluated, UnixMs};
use quorate_types::Rng;

/// Large enough to be prefetched.
const MEMBERS: u64 = 31_000;
const NOW: UnixMs = UnixMs(1_000);

fn command(line: &str) -> Command {
    Command::parse(quorate_resp::split_inline(line.as_bytes()).unwrap(), 0).unwrap()
}

/// A random command, mostly about a few members of two large sorted sets.
fn drawn(rng: &mut Rng) -> Command {
    let key = ["a", "b"][rng.below(2) as usize];
    let member = rng.below(40) * 1_000;
    let score = rng.below(1_000_000);
    let line = match rng.below(9) {
        0 | 1 => format!("ZADD {key} {score} {member}"),
        2 => format!("ZINCRBY {key} {score} {member}"),
        3 => format!("ZADD {key} GT {score} {member}"),
        4 => format!("ZADD {key} x {member}"),
        5 => format!("ZREM {key} {member}"),
        6 => format!("ZREVRANK {key} {member}"),
        7 => format!("ZADD small {score} {member}"),
        _ => format!("SET text {score}"),
    };
    command(&line)
}

#[test]
fn reading_ahead_changes_nothing() {
    let mut leader = Dataset::new(1);
    for dataset in ["a", "b"] {
        let members: String =
            (0..MEMBERS).map(|member| format!(" {} {member}", member * 7 % 10_007)).collect();
        leader.evaluate(NOW, 0, &command(&format!("ZADD {dataset}{members}")));
    }
    let mut plain = leader.clone();
    let mut follower = leader.clone();
    let mut rng = Rng::new(3);
    for count in [1, 2, 15, 16, 17, 100] {
        let commands: Vec<Command> = (0..count).map(|_| drawn(&mut rng)).collect();
        leader.read_ahead(commands.iter());
        let evaluate = |dataset: &mut Dataset| -> Vec<Evaluated> {
            commands.iter().map(|command| dataset.evaluate(NOW, 0, command)).collect()
        };
        let all = evaluate(&mut leader);
        let expected = evaluate(&mut plain);
        assert!(
            all.iter()
                .map(|evaluated| &evaluated.outcome)
                .eq(expected.iter().map(|evaluated| &evaluated.outcome))
        );
        let effects: Vec<_> = all.into_iter().flat_map(|evaluated| evaluated.effects).collect();
        assert!(effects.iter().eq(expected.iter().flat_map(|evaluated| &evaluated.effects)));
        follower.apply_all(UnixMs(0), &effects);
    }
    assert_eq!(leader.state_hash(), plain.state_hash());
    assert_eq!(leader.state_hash(), follower.state_hash());
}
