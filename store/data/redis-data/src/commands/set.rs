//! Sets.

use crate::context::{Edit, View};
use crate::databases::effect::Change;
use crate::spec::CommandResult;
use bytes::Bytes;
use quorate_resp::Reply;

pub(crate) fn sadd(edit: &mut Edit<'_>) -> CommandResult {
    let key = edit.argument(1).clone();
    edit.view().set(&key)?;
    let members = edit.arguments[2..].to_vec();
    Ok(Reply::count(edit.make(Change::AddMembers { key, members }).count))
}

pub(crate) fn srem(edit: &mut Edit<'_>) -> CommandResult {
    let key = edit.argument(1).clone();
    edit.view().set(&key)?;
    let members = edit.arguments[2..].to_vec();
    Ok(Reply::count(edit.make(Change::RemoveMembers { key, members }).count))
}

pub(crate) fn smove(edit: &mut Edit<'_>) -> CommandResult {
    let key = edit.argument(1);
    let to = edit.argument(2);
    let member = edit.argument(3);
    if !edit.view().exists(key) {
        return Ok(Reply::Integer(0));
    }
    let view = edit.view();
    let is_in = view.set(key)?.is_some_and(|set| set.contains(member));
    view.set(to)?;
    if is_in && key != to {
        let members = vec![member.clone()];
        edit.make(Change::RemoveMembers { key: key.clone(), members: members.clone() });
        edit.make(Change::AddMembers { key: to.clone(), members });
    }
    Ok(Reply::flag(is_in))
}

pub(crate) fn scard(view: &View<'_>) -> CommandResult {
    Ok(Reply::count(view.set(view.argument(1))?.map_or(0, crate::value::Set::len)))
}

pub(crate) fn sismember(view: &View<'_>) -> CommandResult {
    let set = view.set(view.argument(1))?;
    Ok(Reply::flag(set.is_some_and(|set| set.contains(view.argument(2)))))
}

pub(crate) fn smismember(view: &View<'_>) -> CommandResult {
    let set = view.set(view.argument(1))?;
    let is_in = |member: &Bytes| Reply::flag(set.is_some_and(|set| set.contains(member)));
    Ok(Reply::Array(view.arguments[2..].iter().map(is_in).collect()))
}

pub(crate) fn smembers(view: &View<'_>) -> CommandResult {
    let set = view.set(view.argument(1))?;
    let members =
        view.budget().collect_members(set.into_iter().flat_map(crate::value::Set::iter))?;
    Ok(Reply::Set(members.into_iter().map(Reply::Bulk).collect()))
}
