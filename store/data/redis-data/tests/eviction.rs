//! Caches evict the keys that their policy names, and replicas follow.

use bytes::Bytes;
use quorate_redis_data::{Command, Dataset, Effect, Eviction, EvictionPolicy, Outcome, UnixMs};
use quorate_resp::Reply;

const START: i64 = 1_700_000_000_000;
const KEYS: usize = 1_000;

/// A cache, and a replica that applies its effects.
struct Cache {
    leader: Dataset,
    replica: Dataset,
    now: UnixMs,
    seed: u64,
}

impl Cache {
    /// A cache without a limit yet.
    fn new(policy: EvictionPolicy) -> Cache {
        let mut leader = Dataset::new(2);
        leader.set_eviction(Some(Eviction { policy, max_memory_bytes: u64::MAX }));
        Cache { leader, replica: Dataset::new(2), now: UnixMs(START), seed: 1 }
    }

    fn run(&mut self, args: &str) -> Reply {
        let args = args.split(' ').map(|arg| Bytes::copy_from_slice(arg.as_bytes())).collect();
        self.seed += 1;
        let evaluated =
            self.leader.evaluate(self.now, self.seed, &Command::parse(args, 0).expect("a command"));
        self.replica.apply_all(self.now, &evaluated.effects);
        let Outcome::Reply(reply) = evaluated.outcome else { panic!("nothing blocks") };
        reply
    }

    /// Evicts until the data has this share of its size, in percent.
    fn shrink(&mut self, percent: u64) -> Vec<Effect> {
        let policy = self.leader.eviction().expect("it is a cache").policy;
        let max_memory_bytes = self.leader.memory_bytes() * percent / 100;
        self.leader.set_eviction(Some(Eviction { policy, max_memory_bytes }));
        let evicted = self.leader.evict(self.now, 5, usize::MAX);
        self.replica.apply_all(self.now, &evicted);
        assert_eq!(self.leader.state_hash(), self.replica.state_hash());
        self.leader.check_invariants();
        evicted
    }

    /// How many of the keys with these numbers exist.
    fn left(&self, numbers: impl Iterator<Item = usize>) -> usize {
        numbers.filter(|number| self.leader.get(0, number.to_string().as_bytes()).is_some()).count()
    }
}

/// The keys 0 to 999. The keys up to 499 are read later, some of them often.
fn used(policy: EvictionPolicy) -> Cache {
    let mut cache = Cache::new(policy);
    for number in 0..KEYS {
        cache.run(&format!("SET {number} value EX {}", 100_000 - number));
    }
    cache.now.0 += 60_000;
    for _ in 0..50 {
        for number in 0..KEYS / 2 {
            cache.run(&format!("GET {number}"));
        }
    }
    cache
}

#[test]
fn keys_that_are_used_stay() {
    use EvictionPolicy::{AllkeysLfu, AllkeysLru, VolatileLfu, VolatileLru};
    for policy in [AllkeysLru, AllkeysLfu, VolatileLru, VolatileLfu] {
        let mut cache = used(policy);
        assert!((380..=420).contains(&cache.shrink(60).len()));
        // Only a few keys are compared each time.
        assert!(cache.left(0..KEYS / 2) > 460, "{policy:?}: {}", cache.left(0..KEYS / 2));
        assert!(!cache.leader.must_evict() && !cache.leader.is_full());
    }
    let mut cache = used(EvictionPolicy::AllkeysRandom);
    cache.shrink(50);
    assert!(
        (200..300).contains(&cache.left(0..KEYS / 2)),
        "random keys do not depend on their use"
    );
}

#[test]
fn volatile_policies_spare_keys_without_an_expiry() {
    for policy in
        EvictionPolicy::ALL.into_iter().filter(|policy| policy.name().starts_with("volatile"))
    {
        let mut cache = used(policy);
        for number in 10..KEYS {
            cache.run(&format!("PERSIST {number}"));
        }
        assert_eq!(cache.shrink(50).len(), 10);
        assert_eq!(cache.left(0..KEYS), KEYS - 10);
        assert!(cache.leader.is_full());
        let refused = cache.run("EVAL return(redis.pcall('set','a','b')) 0");
        assert!(matches!(refused, Reply::Error(text) if text.starts_with(b"OOM")));
        assert_eq!(cache.run("EVAL return(redis.call('del','500')) 0"), Reply::Integer(1));
    }
}

#[test]
fn the_next_key_to_expire_goes_first() {
    let mut cache = used(EvictionPolicy::VolatileTtl);
    let evicted = cache.shrink(90).len();
    assert_eq!(cache.left(0..KEYS - evicted), KEYS - evicted);
}

#[test]
fn a_leaderboard_goes_with_its_scores() {
    let mut cache = Cache::new(EvictionPolicy::AllkeysRandom);
    cache.run("LB.CREATE game");
    cache.run("LB.ADD game 5 ann");
    cache.shrink(0);
    assert_eq!(cache.run("DBSIZE"), Reply::Integer(0));
}

#[test]
fn object_and_memory_show_what_policies_compare() {
    let mut cache = used(EvictionPolicy::AllkeysLru);
    assert_eq!(cache.run("OBJECT IDLETIME 7"), Reply::Integer(0));
    assert_eq!(cache.run("OBJECT IDLETIME 900"), Reply::Integer(60));
    cache.run("TTL 900");
    assert_eq!(cache.run("OBJECT IDLETIME 900"), Reply::Integer(60), "this does not use the key");
    cache.run("TOUCH 900");
    assert_eq!(cache.run("OBJECT IDLETIME 900"), Reply::Integer(0));
    assert!(matches!(cache.run("OBJECT FREQ 7"), Reply::Error(_)));
    let Reply::Integer(bytes) = cache.run("MEMORY USAGE 7 SAMPLES 0") else {
        panic!("there is a key")
    };
    assert!((60..100).contains(&bytes), "{bytes}");
    assert_eq!(cache.run("MEMORY USAGE missing"), Reply::Null);
    let mut cache = used(EvictionPolicy::VolatileLfu);
    let Reply::Integer(often) = cache.run("OBJECT FREQ 7") else { panic!("there is a key") };
    assert!(often > 5, "{often}");
    assert!(matches!(cache.run("OBJECT IDLETIME 7"), Reply::Error(_)));
}

#[test]
fn untouching_reads_are_no_uses() {
    let mut cache = used(EvictionPolicy::AllkeysLru);
    let script = ["EVAL", "return redis.call('GET', '900')", "0"];
    for (args, idle_s) in [(&["GET", "900"][..], 60), (&script, 60), (&["TOUCH", "900"], 0)] {
        let mut command =
            Command::parse(args.iter().copied().map(Bytes::from).collect(), 0).expect("a command");
        command.leave_untouched();
        cache.leader.evaluate(cache.now, 0, &command);
        assert_eq!(cache.run("OBJECT IDLETIME 900"), Reply::Integer(idle_s), "{args:?}");
    }
    cache.run("GET 901");
    assert_eq!(cache.run("OBJECT IDLETIME 901"), Reply::Integer(0));
}

#[test]
fn reads_are_counted() {
    let mut cache = Cache::new(EvictionPolicy::AllkeysLru);
    for args in ["SET a 1", "GET a", "MGET a b c", "TTL a", "DEL a"] {
        cache.run(args);
    }
    let lookups = cache.leader.lookups();
    assert_eq!((lookups.hits, lookups.misses), (3, 2));
    cache.run("SET a 1 PX 1");
    cache.now.0 += 2;
    cache.run("DEL a");
    assert_eq!([&cache.leader, &cache.replica].map(|dataset| dataset.lookups().expired), [1, 1]);
}

#[test]
fn no_policy_evicts_a_service_key() {
    use EvictionPolicy::{
        AllkeysLfu, AllkeysLru, AllkeysRandom, VolatileLfu, VolatileLru, VolatileRandom,
        VolatileTtl,
    };
    for policy in [
        AllkeysLfu,
        AllkeysLru,
        AllkeysRandom,
        VolatileLfu,
        VolatileLru,
        VolatileRandom,
        VolatileTtl,
    ] {
        let mut cache = Cache::new(policy);
        // They are the oldest keys, expire first, and are far more than the others.
        for number in 0..KEYS {
            cache.run(&format!("SET quorate:{number} value EX 100"));
        }
        cache.now.0 += 60_000;
        for number in 0..10 {
            cache.run(&format!("SET {number} value EX 1000"));
        }
        assert_eq!(cache.shrink(1).len(), 10, "{policy:?}");
        assert_eq!(cache.left(0..10), 0, "{policy:?}");
        assert!(cache.leader.is_full(), "{policy:?}");
    }
}

#[test]
fn service_keys_without_an_expiry_do_not_hide_keys_that_have_one() {
    let mut cache = Cache::new(EvictionPolicy::VolatileLru);
    for number in 0..20 {
        cache.run(&format!("SET quorate:{number} position"));
    }
    cache.run("SET 0 value EX 1000");
    assert_eq!(cache.shrink(1).len(), 1);
}

#[test]
fn counters_leave_half_of_a_cache_to_its_data() {
    let mut cache = Cache::new(EvictionPolicy::AllkeysLru);
    cache.leader.set_eviction(Some(Eviction {
        policy: EvictionPolicy::AllkeysLru,
        max_memory_bytes: 20_000,
    }));
    let mut count = |number: usize| cache.run(&format!("CL.THROTTLE quorate:{number} 5 1 3600"));
    assert!((0..KEYS).any(|number| count(number).is_error()));
    assert!(!count(0).is_error(), "a counter that exists still counts");
    assert!(
        (10_000..11_000).contains(&cache.leader.memory_bytes()),
        "{}",
        cache.leader.memory_bytes()
    );
    cache.leader.check_invariants();
}
