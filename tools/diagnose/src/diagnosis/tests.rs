//! Generated cascades whose cause is known.

use super::{Diagnosis, Unknown, diagnose};
use crate::span::{Span, Spans};
use crate::{Metrics, Onset, Saturation};
use quorate_testkit::seeds;
use quorate_types::Rng;

const MS: u64 = 1_000_000;

/// A shop: a gateway, services, and a database that all of them use.
struct Shop {
    spans: Spans,
    next_id: u64,
    /// Decides varying latencies and unrelated errors, if there are any.
    noise: Option<Rng>,
}

/// What is wrong between two times, in milliseconds.
#[derive(Clone, Copy)]
enum Fault {
    None,
    /// Queries of this service take long, and after a while those of all others, too.
    SlowQuery {
        service: u64,
    },
    /// This service fails by itself.
    Errors {
        service: u64,
    },
    /// The gateway is slow, and nothing below it.
    SlowGateway,
}

const SERVICES: [&str; 4] = ["cart", "catalog", "orders", "reports"];

impl Shop {
    fn add(
        &mut self,
        trace: u64,
        parent: u64,
        service: &str,
        operation: &str,
        at_ms: u64,
        ms: u64,
        is_error: bool,
    ) -> u64 {
        self.next_id += 1;
        let place = self.spans.place(service, operation);
        self.spans.all.push(Span {
            trace: u128::from(trace),
            id: self.next_id,
            parent,
            place,
            start_ns: at_ms * MS,
            duration_ns: ms * MS,
            is_error,
        });
        self.next_id
    }

    fn request(&mut self, trace: u64, at: u64, fault: Fault, faulty_for: Option<u64>) {
        let service = trace % SERVICES.len() as u64;
        let name = SERVICES[service as usize];
        let (is_first, is_all) = match (fault, faulty_for) {
            (Fault::SlowQuery { service: slow }, Some(age)) => (slow == service, age > 400),
            _ => (false, false),
        };
        let attempts = if is_first || is_all { 3 } else { 1 };
        let fails = faulty_for.is_some()
            && matches!(fault, Fault::Errors { service: bad } if bad == service);
        let is_slow = faulty_for.is_some() && matches!(fault, Fault::SlowGateway);
        let noise_ms = self.noise.as_mut().map_or(0, |noise| {
            let outlier_ms = if noise.chance(1, 100) { noise.below(200) } else { 0 };
            noise.below(10) + outlier_ms
        });
        let fails = fails || self.noise.as_mut().is_some_and(|noise| noise.chance(1, 200));
        let query_ms = if attempts > 1 { 300 } else { 10 + trace % 3 } + noise_ms;
        let total = query_ms * attempts + 4;
        let is_error = attempts > 1 || fails;
        let root = self.add(
            trace,
            0,
            "gateway",
            name,
            at,
            total + if is_slow { 500 } else { 2 },
            is_error,
        );
        let call = self.add(trace, root, name, "GET", at + 1, total, is_error);
        for attempt in 0..attempts {
            let began = at + 2 + attempt * query_ms;
            self.add(trace, call, name, "SELECT", began, query_ms, attempts > 1);
        }
    }

    /// Half a minute with 100 requests a second. The fault begins after `from` and lasts until
    /// `to`, in milliseconds.
    fn diagnose(fault: Fault, from: u64, to: u64) -> Result<Diagnosis, Unknown> {
        Shop::diagnose_with(None, fault, from, to)
    }

    fn diagnose_with(
        noise: Option<Rng>,
        fault: Fault,
        from: u64,
        to: u64,
    ) -> Result<Diagnosis, Unknown> {
        let mut shop = Shop { spans: Spans::default(), next_id: 0, noise };
        for number in 1..3_000 {
            let at = number * 10;
            let faulty_for = (from..to).contains(&at).then(|| at - from);
            shop.request(number, at, fault, faulty_for);
        }
        diagnose(&mut shop.spans, &Metrics::default(), None)
    }
}

#[test]
fn the_first_slow_query_is_the_origin() {
    for service in 0..4 {
        let found =
            Shop::diagnose(Fault::SlowQuery { service }, 10_000, 30_000).expect("an incident");
        let name = SERVICES[service as usize];
        assert_eq!(found.origins[0].place, format!("{name}: SELECT"), "{found:#?}");
        assert!(
            (9.9..10.2).contains(&found.origins[0].since_s) && found.origins[0].usual_ms < 13.0
        );
        let retries = &found.amplifications[0];
        assert!(
            retries.callee.ends_with("SELECT") && retries.usual == 1.0 && retries.now > 2.5,
            "{retries:?}"
        );
        assert_eq!(found.affected.len(), 4);
        assert_eq!(found.order.last().map(String::as_str), Some("gateway"));
    }
}

#[test]
fn a_wrong_clock_does_not_change_the_cause() {
    for (wrong, by_ms) in [(0, -5_000), (2, -5_000), (2, 5_000), (2, -1)] {
        let mut shop = Shop { spans: Spans::default(), next_id: 0, noise: None };
        for number in 1..3_000 {
            let at = number * 10 + 10_000;
            shop.request(number, at, Fault::SlowQuery { service: 2 }, at.checked_sub(20_000));
        }
        let wrong = shop.spans.place(SERVICES[wrong], "GET").service;
        for span in shop.spans.all.iter_mut().filter(|span| span.place.service == wrong) {
            span.start_ns = span.start_ns.saturating_add_signed(by_ms * MS as i64);
        }
        let found = diagnose(&mut shop.spans, &Metrics::default(), None).expect("an incident");
        assert_eq!(found.origins[0].place, "orders: SELECT", "{by_ms} ms: {found:#?}");
        assert!((9.9..10.2).contains(&found.origins[0].since_s), "{found:#?}");
    }
}

#[test]
fn a_service_that_fails_by_itself_is_the_origin() {
    let found = Shop::diagnose(Fault::Errors { service: 1 }, 10_000, 20_000).expect("an incident");
    assert_eq!(
        (found.origins.len(), found.origins[0].place.as_str()),
        (1, "catalog: GET"),
        "{found:#?}"
    );
    assert_eq!((found.affected.len(), found.amplifications.len()), (1, 0));
    let found = Shop::diagnose(Fault::SlowGateway, 10_000, 20_000).expect("an incident");
    assert!(found.origins.iter().all(|origin| origin.place.starts_with("gateway")), "{found:#?}");
}

#[test]
fn without_evidence_there_is_no_answer() {
    assert_eq!(Shop::diagnose(Fault::None, 0, 0), Err(Unknown::Healthy));
    let early = Shop::diagnose(Fault::Errors { service: 1 }, 0, 15_000);
    assert!(matches!(early, Err(Unknown::NoBaseline(_))), "{early:?}");
    assert_eq!(diagnose(&mut Spans::default(), &Metrics::default(), None), Err(Unknown::NoSpans));
}

#[test]
fn noise_hides_no_cause_and_is_none() {
    const CASES: u64 = 40;
    let mut right = 0;
    for seed in seeds(CASES) {
        let mut rng = Rng::new(seed);
        let service = rng.below(SERVICES.len() as u64);
        let from = rng.between(8_000, 15_000);
        let ms = rng.between(5_000, 12_000);
        let name = SERVICES[service as usize];
        let (fault, place) = if rng.chance(1, 2) {
            (Fault::SlowQuery { service }, format!("{name}: SELECT"))
        } else {
            (Fault::Errors { service }, format!("{name}: GET"))
        };
        let found = Shop::diagnose_with(Some(rng.fork()), fault, from, from + ms);
        right += u64::from(found.is_ok_and(|found| found.origins[0].place == place));
        let healthy = Shop::diagnose_with(Some(rng), Fault::None, 0, 0);
        assert_eq!(healthy, Err(Unknown::Healthy), "seed {seed}");
    }
    let count = seeds(CASES).count() as u64;
    assert!(right * 100 >= count * 95, "{right} of {count} causes came first");
}

/// A sample each second for half a minute. Its value, or the rate of a counter, is `high` in
/// `during`.
fn series(name: &str, low: f64, high: f64, during: std::ops::Range<u64>) -> String {
    let is_counter = ["_total{", "_sum{", "_count{"].iter().any(|suffix| name.contains(suffix));
    let mut sum = 0.0;
    let line = |second: u64| {
        let value = if during.contains(&second) { high } else { low };
        sum += value;
        format!("{name} {} {second}\n", if is_counter { sum } else { value })
    };
    (0..30).map(line).collect()
}

/// The queries of `orders` become slow after 10.5 s.
fn diagnose_with_metrics(fault: impl Fn(u64) -> Fault, text: &str) -> Result<Diagnosis, Unknown> {
    let mut shop = Shop { spans: Spans::default(), next_id: 0, noise: None };
    for number in 1..3_000 {
        shop.request(number, number * 10, fault(number), (number * 10).checked_sub(10_500));
    }
    let mut metrics = Metrics::default();
    metrics.read(text, None).expect("valid");
    diagnose(&mut shop.spans, &metrics, None)
}

#[test]
fn the_resource_that_was_saturated_first_is_the_bottleneck() {
    let check = |text: &str, expect: &[Onset], bottleneck: Option<&str>| {
        let found =
            diagnose_with_metrics(|_| Fault::SlowQuery { service: 2 }, text).expect("an incident");
        assert_eq!(
            found.saturated.iter().map(|found| found.onset).collect::<Vec<_>>(),
            expect,
            "{found:#?}"
        );
        assert_eq!(
            found.bottleneck.as_ref().map(|found| &*found.resource),
            bottleneck,
            "{found:#?}"
        );
    };
    let pool = |service: &str, max: f64, during| {
        series(&format!("hikaricp_connections_active{{job=\"{service}\"}}"), 2.0, 10.0, during)
            + &series(&format!("hikaricp_connections_max{{job=\"{service}\"}}"), max, max, 0..0)
    };
    let cpu = |number: u32, during| {
        series(
            &format!("node_cpu_seconds_total{{cpu=\"{number}\",mode=\"idle\"}}"),
            0.8,
            0.01,
            during,
        )
    };
    let own = Some("hikaricp_connections_active{job=\"orders\"}");
    let machine = Some("node_cpu_seconds_total{}");
    check(&pool("orders", 10.0, 10..30), &[Onset::Before], own);
    check(&pool("orders", 10.0, 11..30), &[Onset::Together], own);
    check(&pool("orders", 10.0, 12..30), &[Onset::After], None);
    check(&pool("cart", 10.0, 10..30), &[Onset::Before], None);
    // Always full, full only before, full for a moment, large enough, without a limit.
    for (max, during) in
        [(10.0, 0..30), (10.0, 5..8), (10.0, 15..16), (20.0, 10..30), (0.0, 10..30)]
    {
        check(&pool("orders", max, during), &[], None);
    }
    check(&(cpu(0, 9..30) + &cpu(1, 0..0)), &[], None);
    let busy = cpu(0, 9..30) + &cpu(1, 9..30);
    check(&(busy.clone() + &pool("orders", 10.0, 12..30)), &[Onset::Before, Onset::After], machine);
    check(&(busy + &pool("orders", 10.0, 11..30)), &[Onset::Before, Onset::Together], own);
    check(&cpu(0, 12..30), &[Onset::Together], machine);
    let queue = "quorate_redis_queued_requests";
    check(
        &series(queue, 1.0, 50.0, 10..30),
        &[Onset::Before],
        Some("quorate_redis_queued_requests{}"),
    );
    check(
        &(series(queue, 40.0, 50.0, 10..30) + &series("node_disk_io_now", 0.0, 2.0, 10..30)),
        &[],
        None,
    );
    let database = |name: &str| {
        series(&format!("pg_stat_database_numbackends{{datname=\"{name}\"}}"), 5.0, 48.0, 10..30)
    };
    let connections =
        database("a") + &database("b") + &series("pg_settings_max_connections", 100.0, 0.0, 0..0);
    check(&connections, &[Onset::Before], Some("pg_stat_database_numbackends{}"));
}

#[test]
fn memory_and_garbage_collection_can_be_the_bottleneck() {
    let check = |text: String, expect: &[&str]| {
        let found =
            diagnose_with_metrics(|_| Fault::SlowQuery { service: 2 }, &text).expect("an incident");
        let name = |found: &Saturation| found.resource.split('{').next().unwrap().to_owned();
        // The bottleneck comes first.
        let others =
            found.saturated.iter().filter(|other| Some(*other) != found.bottleneck.as_ref());
        let names: Vec<String> = found.bottleneck.iter().chain(others).map(name).collect();
        assert_eq!(
            (found.bottleneck.is_some(), names.join(" ")),
            (!expect.is_empty(), expect.join(" "))
        );
    };
    let rise = |name: &str, labels: &str, low: f64, high: f64| {
        series(&format!("{name}{{job=\"orders\",{labels}}}"), low, high, 10..30)
    };
    let with_limit = |name: &str, limit: &str, labels: &str, limit_bytes: f64| {
        rise(name, labels, 6e8, 9.5e8) + &rise(limit, labels, limit_bytes, limit_bytes)
    };

    let heap = "jvm_memory_used_bytes";
    check(with_limit(heap, "jvm_memory_max_bytes", "id=\"G1 Old Gen\"", 1e9), &[heap]);
    check(
        with_limit(heap, "jvm_memory_limit_bytes", "jvm_memory_pool_name=\"G1 Old Gen\"", 1e9),
        &[heap],
    );
    check(with_limit(heap, "jvm_memory_max_bytes", "id=\"PS Eden Space\"", 1e9), &[]);

    // Growth counts only without a known limit.
    let container = "container_memory_working_set_bytes";
    let limit = |bytes| rise("container_spec_memory_limit_bytes", "", bytes, bytes);
    let grown = rise(container, "", 2e8, 9.5e8);
    check(grown.clone() + &limit(1e9), &[container]);
    check(grown.clone() + &limit(0.0), &[container]);
    check(grown + &limit(8e9), &[]);
    check(rise("go_memstats_heap_alloc_bytes", "", 4e6, 4e7), &[]);

    let available = "node_memory_MemAvailable_bytes";
    check(
        rise(available, "", 5e8, 5e7) + &rise("node_memory_MemTotal_bytes", "", 1e9, 1e9),
        &[available],
    );

    // The pauses of all causes add up.
    let pauses = "jvm_gc_pause_seconds_sum";
    let cause = |cause: &str| rise(pauses, &format!("cause=\"{cause}\""), 0.005, 0.06);
    check(cause("a"), &[]);
    check(cause("a") + &cause("b"), &[pauses]);
    check(rise("nodejs_gc_duration_seconds_sum", "", 0.12, 0.15), &[]);
    check(rise("python_gc_collections_total", "", 2.0, 40.0), &["python_gc_collections_total"]);

    // Mere growth does not displace a full queue, even if it came first.
    let resident = "process_resident_memory_bytes";
    let early = series(&format!("{resident}{{job=\"orders\"}}"), 1e8, 9e8, 8..30);
    check(
        early + &rise("executor_queued_tasks", "", 0.0, 50.0),
        &["executor_queued_tasks", resident],
    );
}

#[test]
fn metrics_can_show_a_cause_that_traces_do_not() {
    let diagnose_with = |text: &str| {
        let mut shop = Shop { spans: Spans::default(), next_id: 0, noise: None };
        (1..3_000).for_each(|number| shop.request(number, number * 10, Fault::None, None));
        let mut metrics = Metrics::default();
        metrics.read(text, None).expect("valid");
        diagnose(&mut shop.spans, &metrics, Some(&(10.5..30.0)))
    };
    assert_eq!(diagnose_with(""), Err(Unknown::Outside));
    let found = diagnose_with(&throttled_gateway()).expect("a cause");
    assert_eq!(found.origins, []);
    assert_eq!(found.bottleneck.and_then(|found| found.service).as_deref(), Some("gateway"));
}

fn throttled_gateway() -> String {
    series("container_cpu_cfs_throttled_periods_total{container=\"gateway\"}", 0.0, 4.0, 10..30)
        + &series("container_cpu_cfs_periods_total{container=\"gateway\"}", 10.0, 0.0, 0..0)
}

#[test]
fn a_service_that_is_slow_now_and_then_is_the_origin() {
    let fault =
        |number: u64| if number.is_multiple_of(3) { Fault::SlowGateway } else { Fault::None };
    assert_eq!(diagnose_with_metrics(fault, "").expect("a cause").origins[0].service, "gateway");
    let found = diagnose_with_metrics(fault, &throttled_gateway()).expect("a cause");
    assert_eq!(found.bottleneck.and_then(|found| found.service).as_deref(), Some("gateway"));
}

/// Four minutes with `rate` requests a second. `request` gets a trace and its start in
/// milliseconds, and adds its spans. Returns the service and the place of the first origin.
fn first_origin(rate: u64, request: impl Fn(&mut Shop, u64, u64)) -> Result<String, Unknown> {
    let mut shop = Shop { spans: Spans::default(), next_id: 0, noise: None };
    for trace in 0..240 * rate {
        request(&mut shop, trace, trace * 1_000 / rate);
    }
    let found = diagnose(&mut shop.spans, &Metrics::default(), None)?;
    Ok(format!("{} ({})", found.origins[0].service, found.origins[0].place))
}

/// The time of something that becomes slow after two minutes.
fn slowed(at_ms: u64, usual_ms: u64, slow_ms: u64) -> u64 {
    if at_ms < 120_000 { usual_ms } else { slow_ms }
}

#[test]
fn few_requests_and_pages_under_one_name_hide_no_cause() {
    let check = |rate: u64, pages_ms: &[u64]| {
        let with_query = |slow_ms: u64| {
            first_origin(rate, |shop, trace, at| {
                let query_ms = slowed(at, 10, slow_ms);
                let page_ms = pages_ms[trace as usize % pages_ms.len()];
                let root = shop.add(trace, 0, "web", "get", at, query_ms + page_ms, false);
                shop.add(trace, root, "db", "get", at + 1, query_ms, false);
            })
        };
        assert_eq!(with_query(5_000).as_deref(), Ok("db (db: get)"), "{rate} {pages_ms:?}");
        assert_eq!(with_query(10), Err(Unknown::Healthy), "{rate} {pages_ms:?}");
    };
    check(20, &[5]);
    check(3, &[5]);
    check(1, &[5]);
    check(20, &[5, 5, 5, 5, 100]);
}

#[test]
fn slow_calls_point_to_the_service_that_they_share() {
    let with_delays = |delays_ms: [u64; 2]| {
        first_origin(1, |shop, trace, at| {
            let calls_ms = delays_ms.map(|delay_ms| 10 + slowed(at, 0, delay_ms));
            let root = shop.add(trace, 0, "web", "get", at, calls_ms[0] + calls_ms[1] + 4, false);
            // It waits for the calls, but is not their parent.
            shop.add(trace, root, "web", "filter", at + 1, calls_ms[0] + calls_ms[1] + 2, false);
            for (callee, began, ms) in
                [("cart", at + 2, calls_ms[0]), ("ads", at + 2 + calls_ms[0], calls_ms[1])]
            {
                let call = shop.add(trace, root, "web", "call", began, ms, false);
                shop.add(trace, call, callee, "get", began + 1, 8, false);
            }
        })
    };
    assert_eq!(with_delays([500, 0]).as_deref(), Ok("cart (web: call → cart)"));
    assert_eq!(with_delays([0, 500]).as_deref(), Ok("ads (web: call → ads)"));
    assert_eq!(with_delays([500, 400]).as_deref(), Ok("web (web: call → cart)"));
}

#[test]
fn the_largest_rise_is_the_cause_unless_it_clearly_followed_another() {
    // `large` becomes slow `later_ms` after `small`.
    let check = |small_ms: u64, later_ms: u64, expect: &str| {
        let found = first_origin(2, |shop, trace, at| {
            shop.add(trace, 0, "small", "get", at, slowed(at, 1, small_ms), false);
            shop.add(
                trace,
                0,
                "large",
                "get",
                at,
                slowed(at.saturating_sub(later_ms), 1, 3_000),
                false,
            );
        });
        assert_eq!(found, Ok(format!("{expect} ({expect}: get)")), "{small_ms} {later_ms}");
    };
    check(300, 1_000, "large");
    check(300, 10_000, "small");
    check(10, 10_000, "large");
}

#[test]
fn a_pause_and_usual_failures_are_no_incident() {
    let with_query = |query_ms: fn(u64) -> u64| {
        first_origin(10, |shop, trace, at| {
            let root = shop.add(trace, 0, "web", "get", at, query_ms(at) + 3, false);
            shop.add(trace, root, "cache", "get", at, 1, true);
            shop.add(trace, root, "db", "get", at + 1, query_ms(at), false);
        })
    };
    assert_eq!(with_query(|at| if at / 1_000 == 150 { 500 } else { 10 }), Err(Unknown::Healthy));
    assert_eq!(with_query(|at| slowed(at, 10, 100)).as_deref(), Ok("db (db: get)"));
}

/// Four minutes with 5 requests a second. A page runs a query, and fails if it does. `query` gets
/// the time and returns the query's duration and whether it fails. `other` adds unrelated spans.
fn diagnose_page(
    window: Option<&std::ops::Range<f64>>,
    mut query: impl FnMut(u64) -> (u64, bool),
    mut other: impl FnMut(&mut Shop, u64, u64),
) -> Result<Diagnosis, Unknown> {
    let mut shop = Shop { spans: Spans::default(), next_id: 0, noise: None };
    for trace in 0..1_200 {
        let at = trace * 200;
        let (query_ms, is_error) = query(at);
        let root = shop.add(trace, 0, "web", "page", at, query_ms + 5, is_error);
        shop.add(trace, root, "db", "query", at + 1, query_ms, is_error);
        other(&mut shop, 10_000 + trace, at);
    }
    diagnose(&mut shop.spans, &Metrics::default(), window)
}

#[test]
fn usual_errors_hide_no_cause_and_are_none() {
    // How often the old page is called, how often it fails, and how long a failure takes.
    let pages = [(50, 100, 3), (200, 100, 3), (1, 100, 3), (1, 30, 3), (1, 5, 3), (1, 20, 5_000)];
    for (every, failures_percent, failure_ms) in pages {
        let with_query = |window, slow_ms: u64| {
            let mut rng = Rng::new(1);
            let old_page = |shop: &mut Shop, trace: u64, at: u64| {
                let is_error = rng.chance(failures_percent, 100);
                if trace % every == every - 1 {
                    shop.add(
                        trace,
                        0,
                        "web",
                        "old",
                        at,
                        if is_error { failure_ms } else { 3 },
                        is_error,
                    );
                }
            };
            diagnose_page(window, |at| (slowed(at, 10, slow_ms), false), old_page)
        };

        let case = format!("{every} {failures_percent} {failure_ms}");
        assert_eq!(with_query(None, 10), Err(Unknown::Healthy), "{case}");
        for window in [None, Some(&(120.0..240.0))] {
            let found = with_query(window, 40).expect(&case);
            let origins: Vec<&str> = found.origins.iter().map(|origin| &*origin.place).collect();
            let affected: Vec<&str> =
                found.affected.iter().map(|affected| &*affected.place).collect();
            assert_eq!((origins, affected), (vec!["db: query"], vec!["web: page"]), "{case}");
            assert!((119.0..121.0).contains(&found.from_s), "{case}: {found:#?}");
        }
    }
}

#[test]
fn a_broken_page_that_is_visited_in_bursts_is_no_incident() {
    let with_query = |window, slow_ms: u64| {
        let old_page = |shop: &mut Shop, trace: u64, at: u64| {
            if (20_000..24_000).contains(&(at % 30_000)) {
                shop.add(trace, 0, "legacy", "old", at, 3, true);
            }
        };
        diagnose_page(window, |at| (slowed(at, 10, slow_ms), false), old_page)
    };

    assert_eq!(with_query(None, 10), Err(Unknown::Healthy));
    for window in [None, Some(&(120.0..240.0))] {
        assert_eq!(with_query(window, 40).expect("an incident").origins[0].place, "db: query");
    }
}

#[test]
fn an_error_rate_that_rises_is_an_incident() {
    // The percentage of failures in each minute.
    for percents in [[0, 0, 20, 20], [2, 2, 30, 100], [20, 20, 80, 80], [50, 50, 100, 50]] {
        let mut rng = Rng::new(1);
        let query = |at: u64| (10, rng.chance(percents[at as usize / 60_000], 100));
        let found = diagnose_page(None, query, |_, _, _| {}).expect("an incident");
        assert_eq!(found.origins[0].place, "db: query", "{percents:?}");
        assert!((110.0..130.0).contains(&found.from_s), "{percents:?}: {found:#?}");
    }
}

#[test]
fn a_new_operation_that_always_fails_is_an_incident() {
    let new_page = |shop: &mut Shop, trace: u64, at: u64| {
        if at >= 120_000 {
            shop.add(trace, 0, "web", "new", at, 3, true);
        }
    };
    let found = diagnose_page(None, |_| (10, false), new_page).expect("an incident");
    assert_eq!(found.origins[0].place, "web: new");
}

#[test]
fn a_call_that_always_fails_does_not_excuse_its_caller() {
    let found = first_origin(5, |shop, trace, at| {
        let root = shop.add(trace, 0, "web", "get", at, 10, at >= 120_000);
        shop.add(trace, root, "cache", "get", at + 1, 1, true);
    });
    assert_eq!(found.as_deref(), Ok("web (web: get)"));
}

#[test]
fn traces_in_which_everything_fails_have_no_baseline() {
    assert_eq!(diagnose_page(None, |_| (10, true), |_, _, _| {}), Err(Unknown::NoBaseline(0)));
}
