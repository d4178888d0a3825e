//! How large the update of a command becomes, before the command is executed.

use quorate_redis_data::{Command, Dataset, Group, UnixMs};
use quorate_resp::Reply;
use quorate_types::Bytes;

/// The maximum size of the update of a request. It must fit into one message, which can have up to
/// 64 MiB.
pub const UPDATE_LEN_MAX_BYTES: usize = 48 << 20;
/// The approximate size of an argument in the update, in addition to its own bytes.
const ARGUMENT_LEN_BYTES: usize = 64;

/// About how large the update and the rows of a command are. The row of each element contains its
/// key.
#[must_use]
pub fn update_len_bytes(command: &Command) -> usize {
    let arguments = command.arguments();
    let has_elements = matches!(
        command.spec().group,
        Group::Hash | Group::Set | Group::SortedSet | Group::Leaderboard
    );
    let key_len = if has_elements && !command.spec().is_read() { arguments[1].len() } else { 0 };
    arguments.iter().map(|argument| argument.len() + key_len.max(ARGUMENT_LEN_BYTES)).sum()
}

/// Replaces `ZREMRANGEBY…` by `ZREM` with the members that are in the range on this replica. The
/// error is the reply if they are too many to read.
pub(crate) fn removal_by_name(
    dataset: &Dataset,
    now: UnixMs,
    command: &Command,
) -> Option<Result<Command, Reply>> {
    let range = match command.spec().name {
        "zremrangebyrank" => "zrange",
        "zremrangebyscore" => "zrangebyscore",
        "zremrangebylex" => "zrangebylex",
        _ => return None,
    };
    let [_, key, bounds @ ..] = command.arguments() else { return None };
    let parse = |name: &'static str, behind: &[Bytes]| {
        let arguments = [&[Bytes::from_static(name.as_bytes()), key.clone()], behind].concat();
        Command::parse(arguments, command.database()).ok()
    };
    let found = match dataset.read(now, 0, &parse(range, bounds)?) {
        Reply::Array(found) => found,
        Reply::Memoized(memoized) => {
            if let Reply::Array(found) = memoized.reply() {
                found.clone()
            } else {
                return None;
            }
        }
        refusal => return Some(Err(refusal)),
    };
    let member = |reply| if let Reply::Bulk(member) = reply { Some(member) } else { None };
    parse("zrem", &found.into_iter().filter_map(member).collect::<Vec<_>>()).map(Ok)
}
