//! What health says about the requests of users, second by second.

use super::{NOW_S, World};
use crate::status::{ClientName, Latencies, RefusalCause, SlowRequest};
use crate::{Counters, KeyspaceCounters, Reader, Tracker, UserCounters, assess};

/// Three nodes with access control, and their trackers.
struct Scene {
    world: World,
    trackers: [Tracker; 3],
}

/// The requests of one second, each with the number of its node.
type Load = Vec<(usize, UserCounters)>;

fn succeeding(name: &str, requests: u64, latency_ms: u64) -> UserCounters {
    let mut latencies = Latencies::default();
    latencies.add(latency_ms * 1000, requests);
    UserCounters {
        name: Some(name.to_owned()),
        succeeded: requests,
        latencies,
        ..Default::default()
    }
}

fn failing(name: Option<&str>, cause: RefusalCause) -> UserCounters {
    let errors = [(cause, (5, "the error".to_owned()))].into();
    UserCounters { name: name.map(str::to_owned), errors, ..Default::default() }
}

fn steady(_: u64) -> Load {
    vec![(1, succeeding("shop", 10, 4))]
}

impl Scene {
    /// The user `shop` has had two healthy minutes.
    fn new() -> Scene {
        let mut world = World::new(3, &[]);
        world.statuses.iter_mut().for_each(|status| status.access_control = true);
        let mut scene = Scene { world, trackers: Default::default() };
        assert_eq!(scene.run(120, steady), "");
        scene
    }

    /// Returns each new set of findings, with the second in which it has appeared.
    fn run(&mut self, seconds: u64, load: impl Fn(u64) -> Load) -> String {
        self.run_in_steps(seconds, 1, load)
    }

    /// The same for more than an hour. Fewer observations keep the test quick.
    fn run_for_long(&mut self, load: impl Fn(u64) -> Load) -> String {
        self.run_in_steps(4000, 10, load)
    }

    fn run_in_steps(&mut self, seconds: u64, step_s: u64, load: impl Fn(u64) -> Load) -> String {
        let mut changes = Vec::new();
        let mut findings = self.world.findings();
        for second in (1..=seconds / step_s).map(|step| step * step_s) {
            for (at, status) in self.world.statuses.iter_mut().enumerate() {
                status.unix_s += step_s;
                status.uptime_ms += 1000 * step_s;
                let own = load(second).into_iter().filter(|(node, _)| *node == at + 1);
                let counters = Counters {
                    keyspaces: vec![KeyspaceCounters { requests: vec![0], ..Default::default() }],
                    users: own.map(|(_, counters)| counters).collect(),
                    ..Counters::default()
                };
                self.trackers[at].observe(status, counters);
            }

            let before = std::mem::replace(&mut findings, self.world.findings());
            if findings != before {
                changes.push(format!("{second}: {findings}"));
            }
        }
        changes.join(" | ").trim_end().to_owned()
    }
}

/// Gives the world the statuses of a scene.
fn after(world: &mut World, seconds: u64, load: fn(u64) -> Load) {
    let mut scene = Scene::new();
    scene.run(seconds, load);
    for (status, played) in world.statuses.iter_mut().zip(scene.world.statuses) {
        status.users = played.users;
    }
}

pub(super) fn lock_out(world: &mut World) {
    after(world, 20, |_| vec![(1, failing(Some("shop"), RefusalCause::Login))]);
}

pub(super) fn slow_down(world: &mut World) {
    after(world, 20, |_| vec![(1, succeeding("shop", 1, 1500))]);
}

pub(super) fn fall_silent(world: &mut World) {
    after(world, 40, |_| Vec::new());
}

#[test]
fn the_headline_is_a_measurement() {
    assert_eq!(World::new(5, &[]).health().summary, "5 of 5 nodes up. Last minute: no requests.");

    let mut scene = Scene::new();
    scene.run(60, |second| {
        let mut load = vec![(1, succeeding("shop", 200, 1)), (2, succeeding("shop", 7, 4))];
        load.extend((second == 30).then(|| (3, failing(None, RefusalCause::Handshake))));
        load
    });
    let measured = "Last minute: 12,425 requests, 99.9 % succeeded, p99 4 ms.";
    assert_eq!(scene.world.health().summary, format!("3 of 3 nodes up. {measured}"));

    scene.world.statuses.swap_remove(1);
    assert!(scene.world.health().summary.starts_with("2 of 3 nodes up."));
}

#[test]
fn a_stale_password_is_a_warning_until_a_request_succeeds() {
    let mut scene = Scene::new();
    let stale = |_| vec![(2, failing(Some("shop"), RefusalCause::Login))];
    let changes = scene.run(20, stale) + &scene.run_for_long(stale) + &scene.run(60, stale);
    assert_eq!(changes, "8: note requests-fail shop | 10: warning requests-fail shop");

    let health = scene.world.health();
    assert!(health.summary.contains("300 requests, 0 % succeeded."), "{}", health.summary);
    assert_eq!(health.users[0].failing_since_unix_s, Some(NOW_S + 121));
    assert_eq!(scene.run(20, steady), "1: note requests-fail shop | 10:");
}

#[test]
fn a_stranger_raises_no_alarm_while_the_user_succeeds() {
    // The user sends its requests to another node, and some users send few.
    for period_s in [1, 9, 45] {
        let own = move |second: u64| {
            second.is_multiple_of(period_s).then(|| (1, succeeding("rare", 1, 4)))
        };
        let mut scene = Scene::new();
        scene.run(3 * period_s, |second| steady(0).into_iter().chain(own(second)).collect());

        let changes = scene.run(100, |second| {
            let guesses = [Some("rare"), None].map(|name| (2, failing(name, RefusalCause::Login)));
            steady(0).into_iter().chain(own(second)).chain(guesses).collect()
        });
        assert_eq!(changes, "8: note requests-fail; note requests-fail rare", "{period_s}");
        assert_eq!(scene.trackers[1].events(), [], "one node alone knows too little");
    }
}

#[test]
fn errors_of_a_user_are_a_warning_if_a_fifth_of_its_requests_begin_to_fail() {
    let with_errors = |succeeded| {
        let errors = failing(None, RefusalCause::Client).errors;
        move |_| {
            vec![(1, UserCounters { errors: errors.clone(), ..succeeding("shop", succeeded, 4) })]
        }
    };
    assert_eq!(Scene::new().run(60, with_errors(50)), "8: note requests-fail shop");
    assert_eq!(Scene::new().run(300, with_errors(10)), "8: warning requests-fail shop");
    assert_eq!(Scene::new().run(60, with_errors(0)), "8: warning requests-fail shop");

    let mut scene = Scene::new();
    assert_eq!(scene.run(3, with_errors(0)) + &scene.run(60, steady), "");
}

#[test]
fn a_user_that_waits_between_its_logins_is_locked_out_too() {
    let attempt = |second: u64| {
        Vec::from_iter(
            second.is_multiple_of(12).then(|| (1, failing(Some("shop"), RefusalCause::Login))),
        )
    };
    assert_eq!(Scene::new().run(200, attempt), "24: warning requests-fail shop");
}

#[test]
fn a_subscriber_is_served_while_it_gets_messages() {
    let guessed = |_| {
        let counters = failing(Some("shop"), RefusalCause::Login);
        vec![(1, UserCounters { has_messages: true, ..counters })]
    };
    assert_eq!(Scene::new().run(200, guessed), "8: note requests-fail shop");
}

#[test]
fn repeated_stalls_are_a_slowdown() {
    let stalls = |second: u64| {
        let mut counters = succeeding("shop", 10, 4);
        counters.latencies.add(1_400_000, u64::from(second.is_multiple_of(2)));
        vec![(1, counters)]
    };
    assert_eq!(Scene::new().run(60, stalls), "14: warning requests-slow shop");

    let mut scene = Scene::new();
    assert_eq!(scene.run(2, stalls) + &scene.run(60, steady), "");
}

#[test]
fn a_slowdown_lasts_until_it_ends_or_is_an_hour_old() {
    let slow = |_| vec![(1, succeeding("shop", 1, 1500))];
    let mut scene = Scene::new();
    assert_eq!(scene.run(90, slow), "13: warning requests-slow shop");

    let user = scene.world.health().users.remove(0);
    assert_eq!((user.recent.p50_us, user.usual.unwrap().p99_us), (Some(1_500_000), Some(4000)));
    assert_eq!(user.slow_since_unix_s, Some(NOW_S + 121));
    assert_eq!(scene.run(10, steady), "5:");
    assert_eq!(scene.run(20, slow), "13: warning requests-slow shop");
    assert_eq!(scene.run_for_long(slow), "3370:", "the new latency has become usual");
}

#[test]
fn a_slowdown_names_the_command_that_causes_it() {
    let mut world = World::new(3, &[]);
    slow_down(&mut world);
    let client = ClientName {
        address: "10.0.0.9:7".to_owned(),
        user: Some("report".to_owned()),
        keyspace: "default".to_owned(),
    };
    world.node(2).slow_requests = vec![SlowRequest {
        unix_s: NOW_S,
        command: "eval".to_owned(),
        client,
        executed_us: 1_400_000,
        cause: "execution".to_owned(),
        ..SlowRequest::default()
    }];
    world.kill(3, 60);

    let finding = world.health().findings.remove(1);
    let problem = "The requests of user shop have become slow on n1: up to 1.5 s instead of 4 ms.";
    let causes = [
        "The command EVAL of user report at 10.0.0.9:7 has occupied keyspace default for 1.4 s.",
        "n3 has not responded for 60 s.",
    ];
    assert_eq!((&*finding.problem, finding.causes), (problem, causes.map(str::to_owned).into()));
}

#[test]
fn stalls_bursts_and_small_changes_are_not_slow() {
    let loads: [fn(u64) -> UserCounters; 3] = [
        |second| succeeding("shop", 10, if second % 20 < 4 { 2000 } else { 4 }),
        |second| {
            if second % 60 < 30 { succeeding("shop", 5000, 400) } else { succeeding("shop", 10, 4) }
        },
        |_| succeeding("shop", 10, 45),
    ];
    for load in loads {
        assert_eq!(Scene::new().run(130, |second| vec![(1, load(second))]), "");
    }
}

#[test]
fn silence_is_a_note_unless_clients_are_turned_away_since_then() {
    let changes = Scene::new().run_in_steps(700, 10, |_| Vec::new());
    assert_eq!(changes, "30: note requests-stopped shop | 600:");

    let moved = |_| vec![(2, succeeding("shop", 10, 4))];
    assert_eq!(Scene::new().run(60, moved), "");

    let handshakes = |_| vec![(3, failing(None, RefusalCause::Handshake))];
    let mut scene = Scene::new();
    let expect = "8: note requests-fail | 30: warning requests-stopped shop; note requests-fail";
    assert_eq!(scene.run(40, handshakes) + &scene.run_in_steps(3000, 20, handshakes), expect);

    // A scanner that has always been there says nothing about a job that ends.
    let mut scene = Scene::new();
    scene.run(60, |second| [steady(second), handshakes(second)].concat());
    assert_eq!(scene.run(40, handshakes), "30: note requests-fail; note requests-stopped shop");
}

#[test]
fn a_tenant_sees_no_other_user() {
    let mut scene = Scene::new();
    scene.run(20, |_| {
        vec![(1, failing(Some("shop"), RefusalCause::Client)), (1, succeeding("own", 1, 1))]
    });

    let tenant =
        Reader::Tenant { user: Some("own".to_owned()), keyspaces: ["default".to_owned()].into() };
    let views: Vec<_> = scene.world.statuses.iter().map(|status| tenant.view(status)).collect();
    let health = assess(&views, &[]);
    assert!(!format!("{views:?} {health:?}").contains("shop"));
    assert_eq!(
        (health.users.len(), scene.world.findings()),
        (1, "warning requests-fail shop".to_owned())
    );
}
