//! A blocking Redis client that sends lines of text.

use crate::harness::cluster::{Cluster, redis_as_root};
use crate::harness::process::TIMEOUT;
use quorate_redis_oracle::Connection;
use quorate_resp::{Protocol, Reply};
use std::time::Instant;

pub struct Redis(pub Connection);

impl Redis {
    /// A client that has not logged in.
    pub fn connect(address: &str) -> Redis {
        Redis(Connection::open(address.parse().unwrap(), Protocol::Resp2))
    }

    /// A client of `root` whose first command has succeeded, such as `SELECT 1`.
    pub fn open(cluster: &Cluster, at: usize, first_command: &str) -> Redis {
        let mut redis = Redis(redis_as_root(cluster[at].addresses.redis_socket()));
        redis.until(first_command, "OK");
        redis
    }

    pub fn log_in(cluster: &Cluster, at: usize, user: &str) -> Redis {
        Redis::log_in_at(&cluster[at].addresses.redis, user)
    }

    /// The node may need a moment to learn of the user.
    pub fn log_in_at(address: &str, user: &str) -> Redis {
        let mut redis = Redis::connect(address);
        redis.until(&format!("AUTH {user} pw"), "OK");
        redis
    }

    /// `~` stands for a space within an argument.
    pub fn reply(&mut self, line: &str) -> Reply {
        let arguments: Vec<_> = line.split(' ').map(|word| word.replace('~', " ").into()).collect();
        self.0.send_request(&arguments)
    }

    /// The reply in its debug format.
    pub fn text(&mut self, line: &str) -> String {
        format!("{:?}", self.reply(line))
    }

    #[track_caller]
    pub fn check(&mut self, line: &str, expect: &str) {
        let reply = self.text(line);
        assert!(reply.contains(expect), "{line}: {reply}");
    }

    /// Repeats a command without a pause, so that it can also exhaust a quota.
    #[track_caller]
    pub fn until(&mut self, line: &str, expect: &str) {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let reply = self.text(line);
            if reply.contains(expect) {
                return;
            }
            assert!(Instant::now() < deadline, "{line} never gives {expect}: {reply}");
        }
    }
}
