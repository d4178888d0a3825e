//! Shopping carts and a visit counter in a causal keyspace: every member accepts writes, and all agree afterwards.
//!
//! **Idea.** A Redis client at each member adds elements that nobody else adds, and counts visits. While messages
//! between members are lost, each member must still acknowledge writes. After the fault, every member must return the
//! same: each acknowledged element, and all acknowledged visits, plus at most those with an unknown outcome.

use super::join;
use crate::faults::connection::{Connection, number};
use crate::faults::scene::Scene;
use quorate_check::history::Value;
use quorate_resp::Reply;
use quorate_types::Lock;
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// The declarations for the members.
pub const DECLARATIONS: &str =
    "[[keyspace]]\nname = \"carts\"\nlevel = \"causal\"\ndata = \"redis\"\nselect = 2\n";
const SELECT: &str = "SELECT 2";
const CARTS: u64 = 4;
/// After this, the outcome of a request is unknown.
const CALL_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a member may take to notice that it is cut off, and to continue alone.
const LONGEST_PAUSE: Duration = Duration::from_secs(3);
/// How long the members may take to agree.
const AGREEMENT_TIMEOUT: Duration = Duration::from_secs(30);
const AGREEMENT_POLL: Duration = Duration::from_millis(200);

/// The visits of all clients.
#[derive(Default)]
struct Visits {
    acknowledged: AtomicI64,
    unknown: AtomicI64,
}

pub(super) async fn run(scene: &Arc<Scene>) -> Result<(), String> {
    let visits = Arc::new(Visits::default());
    let elements = Arc::new(Mutex::new(BTreeSet::new()));
    let shoppers = (0..scene.member_count()).map(|at| {
        let scene = Arc::clone(scene);
        let visits = Arc::clone(&visits);
        let elements = Arc::clone(&elements);
        tokio::spawn(async move { shop(&scene, at, &visits, &elements).await })
    });
    join(shoppers.collect()).await?;
    let shown = agreement(scene).await?;
    for at in 0..scene.member_count() {
        let found = shown.elements.iter().map(|element| Value::Int(*element));
        let name = format!("the end at n{}", at + 1);
        scene.recorder().client(&name).invoke("read", Value::Nil, Value::Nil).ok(Value::list(found));
    }
    let elements = elements.hold();
    if let Some(lost) = elements.iter().find(|element| !shown.elements.contains(element)) {
        scene.find(format!("element {lost} was acknowledged, but no member has it"));
    }
    let least = visits.acknowledged.load(Ordering::SeqCst);
    let unknown = visits.unknown.load(Ordering::SeqCst);
    if !(least..=least + unknown).contains(&shown.visits) {
        scene.find(format!(
            "{least} visits were acknowledged, {unknown} have an unknown outcome, but the counter is {}",
            shown.visits
        ));
    }
    Ok(())
}

async fn shop(scene: &Scene, at: usize, visits: &Visits, elements: &Mutex<BTreeSet<i64>>) {
    let mut recorded = scene.recorder().client(&format!("shopper {at}"));
    let mut connection = None;
    let mut acknowledged_at = Instant::now();
    for turn in 0_u64.. {
        if scene.is_over() {
            return;
        }
        let connected = match connection.take() {
            Some(connected) => Ok(connected),
            None => connect(&scene.redis_address(at)).await,
        };
        let Ok(mut connected) = connected else {
            // The member is down, so it cannot respond.
            acknowledged_at = Instant::now();
            scene.pace(false).await;
            continue;
        };
        let element = (turn * scene.member_count() as u64 + at as u64) as i64;
        let call = recorded.invoke("add", Value::Nil, element);
        let added = connected.send_request(&format!("SADD cart:{} {element}", turn % CARTS)).await;
        if added == Ok(Reply::Integer(1)) {
            call.ok(Value::Nil);
            elements.hold().insert(element);
        } else {
            call.info();
        }
        let counted = match &added {
            Ok(_) => connected.send_request("INCR visits").await,
            Err(broken) => Err(broken.clone()),
        };
        match (&added, &counted) {
            (_, Ok(Reply::Integer(_))) => visits.acknowledged.fetch_add(1, Ordering::SeqCst),
            (Ok(_), _) => visits.unknown.fetch_add(1, Ordering::SeqCst),
            _ => 0,
        };
        if counted.is_ok() {
            connection = Some(connected);
            scene.wrote();
            let pause = acknowledged_at.elapsed();
            if scene.serves_everywhere && pause > LONGEST_PAUSE {
                scene.find(format!(
                    "n{} acknowledged nothing for {pause:?}, although it was only cut off from the others",
                    at + 1
                ));
            }
            acknowledged_at = Instant::now();
        }
        scene.pace(counted.is_ok()).await;
    }
}

/// The data on a member.
#[derive(PartialEq, Eq, Debug)]
struct Shown {
    elements: BTreeSet<i64>,
    visits: i64,
}

/// Waits until all members have the same data.
async fn agreement(scene: &Scene) -> Result<Shown, String> {
    let begun = Instant::now();
    loop {
        let mut all = Vec::new();
        for at in 0..scene.member_count() {
            all.push(shown(&scene.redis_address(at)).await);
        }
        let agree = all.windows(2).all(|pair| pair[0] == pair[1]);
        match all.pop() {
            Some(Ok(shown)) if agree => return Ok(shown),
            _ if begun.elapsed() > AGREEMENT_TIMEOUT => {
                return Err(format!("the members do not agree {AGREEMENT_TIMEOUT:?} after the fault"));
            }
            _ => sleep(AGREEMENT_POLL).await,
        }
    }
}

async fn shown(address: &str) -> Result<Shown, String> {
    let mut connection = connect(address).await?;
    let mut elements = BTreeSet::new();
    for cart in 0..CARTS {
        match connection.send_request(&format!("SMEMBERS cart:{cart}")).await? {
            Reply::Array(found) | Reply::Set(found) => elements.extend(found.iter().filter_map(number)),
            other => return Err(format!("a cart is {other:?}")),
        }
    }
    let visits = number(&connection.send_request("GET visits").await?).ok_or("there are no visits")?;
    Ok(Shown { elements, visits })
}

async fn connect(address: &str) -> Result<Connection, String> {
    let mut connection = Connection::open(address, CALL_TIMEOUT).await?;
    connection.send_request(SELECT).await?;
    Ok(connection)
}
