//! Conditions on the value of a string, and the commands that need nothing else: `DELEX`, `DELIFEQ`
//! and `DIGEST`.

use crate::argument::is;
use crate::context::{Edit, View};
use crate::databases::effect::Change;
use crate::failure::Failure;
use crate::spec::CommandResult;
use bytes::Bytes;
use quorate_resp::Reply;
use xxhash_rust::xxh3::xxh3_64;

/// The number of hexadecimal digits in a digest.
const DIGEST_LEN: usize = 16;

/// `IFEQ`, `IFNE`, `IFDEQ` or `IFDNE`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Comparison {
    uses_digest: bool,
    wants_equal: bool,
}

impl Comparison {
    const EQUAL: Comparison = Comparison { uses_digest: false, wants_equal: true };

    pub(super) fn parse(option: &Bytes) -> Option<Comparison> {
        let at = ["ifeq", "ifne", "ifdeq", "ifdne"].iter().position(|name| is(option, name))?;
        Some(Comparison { uses_digest: at >= 2, wants_equal: at % 2 == 0 })
    }

    /// Whether it holds for the string under `key`. A missing key differs from every value.
    pub(super) fn holds(
        self,
        view: &View<'_>,
        key: &[u8],
        operand: &[u8],
    ) -> Result<bool, Failure> {
        let Some(text) = view.text(key)? else { return Ok(!self.wants_equal) };
        let is_equal = if !self.uses_digest {
            text.bytes()[..] == *operand
        } else if operand.len() == DIGEST_LEN {
            digest_of(view, text.bytes())?.as_bytes().eq_ignore_ascii_case(operand)
        } else {
            return Err(Failure::fixed("ERR must be exactly 16 hexadecimal characters"));
        };
        Ok(is_equal == self.wants_equal)
    }
}

fn digest_of(view: &View<'_>, value: &[u8]) -> Result<String, Failure> {
    view.budget().read(value.len())?;
    Ok(format!("{:0DIGEST_LEN$x}", xxh3_64(value)))
}

pub(crate) fn digest(view: &View<'_>) -> CommandResult {
    let Some(text) = view.text(view.argument(1))? else { return Ok(Reply::Null) };
    Ok(Reply::Bulk(digest_of(view, text.bytes())?.into()))
}

fn delete_if(edit: &mut Edit<'_>, comparison: Comparison, operand: &[u8]) -> CommandResult {
    let key = edit.argument(1);
    let holds = comparison.holds(&edit.view(), key, operand)?;
    Ok(Reply::flag(holds && edit.make(Change::Delete { key: key.clone() }).changed))
}

pub(crate) fn delifeq(edit: &mut Edit<'_>) -> CommandResult {
    delete_if(edit, Comparison::EQUAL, edit.argument(2))
}

pub(crate) fn delex(edit: &mut Edit<'_>) -> CommandResult {
    let (key, option, operand) = match edit.arguments {
        [_, _] => return super::key::del(edit),
        [_, key, option, operand] => (key, option, operand),
        _ => return Err(Failure::wrong_count("delex")),
    };
    let other_type = Failure::fixed("ERR Key should be of string type if conditions are specified");
    if edit.view().text(key).map_err(|_| other_type)?.is_none() {
        return Ok(Reply::Integer(0));
    }
    let invalid = Failure::fixed("ERR Invalid condition. Use IFEQ, IFNE, IFDEQ, or IFDNE");
    delete_if(edit, Comparison::parse(option).ok_or(invalid)?, operand)
}
