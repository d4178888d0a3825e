//! Publish/subscribe: which clients get a message, on all nodes of a cluster.
//!
//! **Problem.** A client subscribes on one node, and another client publishes on a different one.
//! Sending each message to all nodes wastes their time. **Idea.** Each node sends the others the
//! subscriber counts of its topics. So the publisher's node sends a message only to nodes with
//! subscribers, once to each, and knows how many clients get it.
//!
//! A [`Broker`] is the state of one node. It delivers messages to its clients, says which nodes
//! need them too, and exchanges the numbers of subscribers. A lost message about these numbers is
//! repeated; a published message is not: it reaches each subscriber at most once, as in Redis.
//!
//! The broker also informs clients that cache values about changed keys. `change_feed` describes
//! that protocol.
//!
//! **Invariant:** once [`Broker::known_until`] has reached the number of a subscription, all
//! reachable nodes send the messages for it. A client that waits for this misses nothing that is
//! published afterwards. A node that starts later waits for [`Broker::knows_subscribers_of`].

mod broker;
mod change_feed;
mod change_reporter;
mod changes;
mod exchange;
mod journal;
mod notifications;
mod readers;
mod script_monitors;
mod topic;
mod tracked_keys;
mod wire;

pub use broker::{Broker, Delivery, Fanout, Subscriber};
pub use change_feed::{FeedMessage, SILENCE};
pub use change_reporter::ChangeReporter;
pub use exchange::{Pause, PeerMessage, Setting};
pub use journal::{ChangedKeys, Position};
pub use notifications::{Notifications, SubscriberInterest};
pub use readers::CachingClient;
pub use script_monitors::{ScriptMonitor, ScriptMonitors};
pub use topic::{CHANNEL_RESERVED, Kind, Message, SENTINEL_CHANNEL, Topic};
pub use tracked_keys::TrackedKeys;
