//! Descriptions of calls for the trace.

use crate::scenario::ApiCall;

fn joined<T>(all: &[T], word: impl Fn(&T) -> String) -> String {
    all.iter().map(word).collect::<Vec<_>>().join(", ")
}

pub fn describe_call(call: &ApiCall) -> String {
    match call {
        ApiCall::Get { key } => format!("read register {key}"),
        ApiCall::GetLocal { key } => format!("read register {key} locally"),
        ApiCall::GetRecent { key, max_staleness_ms } => {
            format!("read register {key}, at most {max_staleness_ms} ms stale")
        }
        ApiCall::Put { key, value } => format!("write {value} to register {key}"),
        ApiCall::CompareAndSet { key, from: 0, to } => {
            format!("write {to} to register {key} if it is empty")
        }
        ApiCall::CompareAndSet { key, from, to } => {
            format!("write {to} to register {key} if it holds {from}")
        }
        ApiCall::Transact { reads, appends } => {
            let reads = joined(reads, u64::to_string);
            let appends = joined(appends, |(list, element)| format!("{element} to {list}"));
            format!("read lists [{reads}] and append [{appends}] atomically")
        }
        ApiCall::Increment { counter } => format!("increment counter {counter}"),
        ApiCall::Delete { key, end } => format!("delete registers {key} to {end} (exclusive)"),

        ApiCall::Grant { lease, ttl_s } => {
            format!("grant lease {lease} for {ttl_s} s and attach a key")
        }
        ApiCall::Renew { lease } => format!("renew lease {lease}"),
        ApiCall::Revoke { lease } => format!("revoke lease {lease}"),
        ApiCall::Lock { lock, lease, ttl_s } => {
            format!("acquire lock {lock} with lease {lease} of {ttl_s} s")
        }
        ApiCall::Unlock { lock } => format!("release lock {lock}"),

        ApiCall::Watch { back: 0 } => "watch all registers from now on".to_owned(),
        ApiCall::Watch { back } => format!("watch all registers from {back} revisions ago"),
        ApiCall::WatchProgress => "request the progress of its watch".to_owned(),

        ApiCall::PutFor { key, value, ttl_ms } => {
            format!("write {value} to register {key} with a time to live of {ttl_ms} ms")
        }
        ApiCall::Count { counter } => format!("read counter {counter}"),
        ApiCall::PipelineIncrements { counter, times } => {
            format!("increment counter {counter} {times} times")
        }
        ApiCall::Push { queue, element } => format!("append {element} to queue {queue}"),
        ApiCall::Pop { queue } => format!("remove the first element of queue {queue}"),
        ApiCall::AwaitPop { queue, wait_ms, leave_ms } => {
            format!(
                "remove the first element of queue {queue}, timeout {wait_ms} ms, disconnect after {leave_ms} ms"
            )
        }

        ApiCall::Score { ranking, player, score } => {
            format!("set the score of player {player} to {score} in ranking {ranking}")
        }
        ApiCall::IncrementScore { ranking, player, by } => {
            format!("add {by} to the score of player {player} in ranking {ranking}")
        }
        ApiCall::RemovePlayer { ranking, player } => {
            format!("remove player {player} from ranking {ranking}")
        }
        ApiCall::Rank { ranking, player } => {
            format!("read the rank of player {player} in ranking {ranking}")
        }
        ApiCall::Top { ranking, count } => {
            format!("list the best {count} players of ranking {ranking}")
        }

        ApiCall::Transfer { from, to, amount } => {
            format!("move {amount} from account {from} to {to}")
        }
        ApiCall::ClearAccounts => "set all accounts to 0".to_owned(),
        ApiCall::Balances => "read the balances of all accounts".to_owned(),

        ApiCall::AddMember { member } => format!("add node {member} as a member"),
        ApiCall::AddLearner { member } => format!("add node {member} as a learner"),
        ApiCall::Promote { member } => format!("promote node {member} to a voter"),
        ApiCall::RemoveMember { member } => format!("remove node {member} from the members"),
        ApiCall::Compact { keep } => format!("compact all but {keep} revisions"),
    }
}
