use super::state::SHARES;
use super::{Budget, Permit, READ_TIMEOUT, Stages};
use crate::client::{ClientId, Origin};
use crate::connections::{Connection, Connections};
use quorate_redis_server::Accounts;
use quorate_types::{Bytes, Lock};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Instant;

const ALL_LEN_BYTES: usize = 400;
const GREEDY: ClientId = ClientId::at(1, 1);
const SMALL: ClientId = ClientId::at(2, 1);

type Taking<'a> = Pin<Box<dyn Future<Output = Permit> + 'a>>;

fn take(budget: &Budget, client: ClientId, len_bytes: u64) -> Taking<'_> {
    let mut taking: Taking<'_> = Box::pin(budget.take(client, len_bytes));
    if let Poll::Ready(permit) = poll(&mut taking) {
        return Box::pin(std::future::ready(permit));
    }
    taking
}

fn poll(taking: &mut Taking<'_>) -> Poll<Permit> {
    taking.as_mut().poll(&mut Context::from_waker(Waker::noop()))
}

fn granted(taking: &mut Taking<'_>) -> Option<Permit> {
    match poll(taking) {
        Poll::Ready(permit) => Some(permit),
        Poll::Pending => None,
    }
}

#[tokio::test]
async fn a_large_request_waits_for_memory() {
    let budget = Budget::new(ALL_LEN_BYTES);
    let mut context = Context::from_waker(Waker::noop());
    let first = budget.take(GREEDY, 300).await;
    let mut second = pin!(budget.take(SMALL, 300));
    assert!(second.as_mut().poll(&mut context).is_pending());
    drop(first);
    drop(second.await);
    // A request for more than the budget gets all of it, and runs alone.
    let _all = budget.take(GREEDY, u64::MAX).await;
    assert!(pin!(budget.take(SMALL, 1)).poll(&mut context).is_pending());
}

#[tokio::test]
async fn one_client_has_its_share_and_the_others_theirs() {
    let budget = Budget::new(ALL_LEN_BYTES);
    let share = ALL_LEN_BYTES as u64 / SHARES;
    let mut greedy: Vec<Taking<'_>> = (0..4).map(|_| take(&budget, GREEDY, share / 2)).collect();
    let mut held: Vec<Option<Permit>> = greedy.iter_mut().map(granted).collect();
    assert_eq!(held.iter().flatten().count(), 2, "its share, although more is free");
    let mut small = take(&budget, SMALL, share);
    let of_small =
        granted(&mut small).expect("whoever waits for its share keeps nobody else waiting");
    held.clear();
    assert!(granted(&mut greedy[2]).is_some() && granted(&mut greedy[3]).is_some());
    drop(of_small);
    assert!(budget.state.hold().origins.is_empty(), "who is done is forgotten");
}

#[tokio::test]
async fn clients_are_admitted_in_turns() {
    let budget = Budget::new(ALL_LEN_BYTES);
    let all = ALL_LEN_BYTES as u64;
    let mut first = granted(&mut take(&budget, GREEDY, all));
    let mut greedy: Vec<Taking<'_>> = (0..100).map(|_| take(&budget, GREEDY, all)).collect();
    let mut small = take(&budget, SMALL, all);
    let mut turns = 0;
    let mut waiting = greedy.iter_mut();
    let of_small = loop {
        first.take();
        if let Some(permit) = granted(&mut small) {
            break permit;
        }
        turns += 1;
        first = granted(waiting.next().expect("small waits behind a hundred"));
    };
    assert_eq!(turns, 1, "one of the greedy client's, then the other's");
    // Canceled requests are skipped.
    drop(greedy);
    drop(of_small);
    assert!(granted(&mut take(&budget, SMALL, all)).is_some());
}

#[tokio::test]
async fn a_response_keeps_its_permit_until_its_last_byte_is_sent() {
    let budget = Budget::new(10_000);
    let connection = Arc::new(Connection::none());
    // The response was expected to be small.
    let permit = granted(&mut take(&budget, GREEDY, 1)).expect("the budget is free");
    let response = permit.hold(Bytes::from(vec![7; 20_000]), &connection);
    let rest = response.slice(19_999..);
    drop(response);
    let mut waiting = take(&budget, SMALL, 1);
    assert!(granted(&mut waiting).is_none(), "a part of the response is still in memory");
    assert_eq!(*rest, [7]);
    budget.close_stalled(Instant::now());
    assert!(!connection.stalled().is_raised(), "its client has time to read it");
    budget.close_stalled(Instant::now() + 2 * READ_TIMEOUT);
    assert!(connection.stalled().is_raised());
    drop(rest);
    assert!(granted(&mut waiting).is_some());
    drop(waiting);
    assert!(budget.state.hold().unread.is_empty() && budget.state.hold().origins.is_empty());
}

#[tokio::test]
async fn concurrent_responses_may_take_as_long_as_all_of_them() {
    let budget = Budget::new(64 << 20);
    let connection = Arc::new(Connection::none());
    let send = || budget.charge(GREEDY, 1).hold(Bytes::from(vec![7; 1 << 20]), &connection);
    let mut responses: Vec<Bytes> = (0..10).map(|_| send()).collect();
    let sent_at = Instant::now();
    budget.close_stalled(sent_at + 2 * READ_TIMEOUT);
    assert!(!connection.stalled().is_raised(), "a MiB a second is enough");
    responses.truncate(1);
    budget.close_stalled(sent_at + 4 * READ_TIMEOUT);
    assert!(connection.stalled().is_raised(), "one was never read");
}

#[tokio::test]
async fn connections_of_one_address_leave_memory_to_others() {
    let budget = Budget::new(ALL_LEN_BYTES);
    let share = ALL_LEN_BYTES as u64 / SHARES;
    let mut greedy: Vec<Taking<'_>> =
        (0..100).map(|number| take(&budget, ClientId::at(1, number), share)).collect();
    let mut held: Vec<Permit> = greedy.iter_mut().filter_map(granted).collect();
    assert_eq!(held.len() as u64, SHARES - 1);
    let small = granted(&mut take(&budget, SMALL, share)).expect("another address has a share");
    // Now all of it is in use.
    let mut next = take(&budget, ClientId::at(2, 2), share);
    held.pop();
    assert!(granted(&mut next).is_none(), "two addresses leave a part to a third");
    assert!(granted(&mut take(&budget, ClientId::at(3, 3), share)).is_some());
    held.pop();
    assert!(
        granted(&mut next).is_none(),
        "the connections with the others' address have waited longer"
    );
    held.pop();
    assert!(granted(&mut next).is_some(), "but it is not their turn again");
    drop((small, held, greedy, next));
    assert!(budget.state.hold().origins.is_empty(), "who is done is forgotten");
}

#[tokio::test]
async fn each_user_gets_one_small_response_while_others_hold_everything() {
    let budget = Budget::new(16 << 20).with_minimum();
    let user = |id| ClientId { origin: Origin::User(id), number: 1 };
    let _unread = budget.charge(user(1), 40 << 20);
    let mut refused =
        [take(&budget, SMALL, 1), take(&budget, user(1), 1), take(&budget, user(2), 2 << 20)];
    let first =
        granted(&mut take(&budget, user(3), 1 << 20)).expect("it does not wait behind them");
    assert_eq!(budget.held_len_bytes(), (40 << 20) + 1, "it does not take what they wait for");
    let mut second = take(&budget, user(3), 1 << 20);
    assert!(granted(&mut second).is_none(), "one at a time");
    drop(first);
    assert!(granted(&mut second).is_some());
    assert!(refused.iter_mut().all(|taking| granted(taking).is_none()));
}

#[tokio::test]
async fn a_short_request_never_waits_behind_unfinished_ones() {
    let budget = Budget::new(64 << 20);
    let begin = |number, len_bytes| {
        let inbox = budget.inbox(ClientId::at(1, number), Arc::new(Connection::none()));
        granted(&mut (Box::pin(async move { inbox.receive(len_bytes).await }) as Taking<'_>))
    };
    let long: Vec<_> = (0..1500).map_while(|number| begin(number, 1 << 20)).collect();
    assert_eq!(long.len(), 48, "the share of an address");
    assert!(begin(2000, 31).is_some());
}

#[tokio::test]
async fn each_stage_takes_half_of_what_is_left_of_the_pool() {
    const MIB: u64 = 1 << 20;
    let accounts = Accounts::new(64 << 20);
    let connection = Connections::new(1).enter(&accounts, false).unwrap();
    let stages = Stages::new(&accounts, usize::MAX);
    let fill = |budget: &Budget| -> Vec<Permit> {
        let take = |address| budget.take_now(ClientId::at(address, 1), MIB);
        (0..=u8::MAX).map_while(take).map(|permit| permit.paid_by(&connection)).collect()
    };

    let held = [&stages.requests, &stages.decoded, &stages.streams, &stages.reads].map(fill);
    assert_eq!(held.each_ref().map(Vec::len), [31, 16, 8, 4]);

    // The pool has less than this request needs, but nobody else in its stage could return more.
    let alone = stages.responses.take_now(SMALL, 10 * MIB).unwrap().paid_by(&connection);
    let next_request = connection.holder.charge(64 << 10);
    assert!(!connection.holder.is_closed() && stages.responses.take_now(GREEDY, 1).is_none());

    drop((held, alone, next_request));
    assert_eq!(fill(&stages.responses).len(), 31);
    assert_eq!(fill(&stages.writes).len(), 7, "each has four copies");
}
