//! Which connection carries a message.

/// The priority of a message.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Priority {
    /// Small messages for elections and reads. They never wait for bulk messages.
    Urgent,
    /// Messages that may be large.
    Bulk,
}

quorate_types::layout! {
    enum Priority: "priority" {
        1 = Urgent,
        2 = Bulk,
    }
}
