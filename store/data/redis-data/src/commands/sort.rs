//! `SORT`: the elements of a list, set or sorted set, ordered by themselves or by other keys.

use crate::argument::{integer, is};
use crate::context::{Edit, View};
use crate::databases::effect::Change;
use crate::databases::slot::{has_tag, slot};
use crate::failure::Failure;
use crate::limits::request_budget::{LOOKUP_STEPS, STEP_LEN_BYTES};
use crate::number::parse_sort_score;
use crate::spec::CommandResult;
use crate::value::{End, Value};
use bytes::Bytes;
use quorate_ranking::Score;
use quorate_resp::Reply;
use std::cmp::Ordering;

/// Which keys `BY` and `GET` read: a star stands for the element, and a field can follow an arrow.
struct Pattern<'a> {
    before: &'a [u8],
    after: &'a [u8],
    field: Option<&'a [u8]>,
}

impl<'a> Pattern<'a> {
    /// `None` without a star.
    fn parse(text: &'a [u8]) -> Option<Pattern<'a>> {
        let star = text.iter().position(|byte| *byte == b'*')?;
        let before = &text[..star];
        let after = &text[star + 1..];
        let arrow =
            after.windows(2).position(|part| part == b"->").filter(|at| at + 2 < after.len());
        Some(match arrow {
            Some(at) => Pattern { before, after: &after[..at], field: Some(&after[at + 2..]) },
            None => Pattern { before, after, field: None },
        })
    }

    /// `None` also if the request has no steps left.
    fn value(&self, view: &View<'_>, element: &[u8]) -> Option<Bytes> {
        let len_bytes = self.before.len()
            + element.len()
            + self.after.len()
            + self.field.map_or(0, <[u8]>::len);
        view.budget().spend(2 * (LOOKUP_STEPS + len_bytes / STEP_LEN_BYTES)).ok()?;
        let key = [self.before, element, self.after].concat();
        let value = match (view.entry(&key)?.value, self.field) {
            (Value::String(text), None) => text.element(),
            (Value::Hash(hash), Some(field)) => hash.get(field)?,
            _ => return None,
        };
        view.budget().share(value).ok()
    }
}

/// The value that `GET` returns for an element.
enum Get<'a> {
    Element,
    Key(Pattern<'a>),
    Nothing,
}

#[derive(Default)]
struct Options<'a> {
    by: Option<Pattern<'a>>,
    /// `BY` has no star: the elements keep their order.
    is_unsorted: bool,
    limit: Option<(i64, i64)>,
    get: Vec<Get<'a>>,
    is_descending: bool,
    is_alphabetic: bool,
    store: Option<&'a Bytes>,
}

impl<'a> Options<'a> {
    fn parse(mut args: &'a [Bytes], may_store: bool) -> Result<Options<'a>, Failure> {
        let mut options = Options::default();
        while let Some(name) = args.first() {
            args = match args {
                [_, rest @ ..] if is(name, "asc") => {
                    options.is_descending = false;
                    rest
                }
                [_, rest @ ..] if is(name, "desc") => {
                    options.is_descending = true;
                    rest
                }
                [_, rest @ ..] if is(name, "alpha") => {
                    options.is_alphabetic = true;
                    rest
                }
                [_, offset, count, rest @ ..] if is(name, "limit") => {
                    options.limit = Some((integer(offset)?, integer(count)?));
                    rest
                }
                [_, key, rest @ ..] if is(name, "store") && may_store => {
                    options.store = Some(key);
                    rest
                }
                [_, pattern, rest @ ..] if is(name, "by") => {
                    options.by = Pattern::parse(pattern);
                    options.is_unsorted = options.by.is_none();
                    rest
                }
                [_, pattern, rest @ ..] if is(name, "get") => {
                    options.get.push(match Pattern::parse(pattern) {
                        _ if &pattern[..] == b"#" => Get::Element,
                        Some(pattern) => Get::Key(pattern),
                        None => Get::Nothing,
                    });
                    rest
                }
                _ => return Err(Failure::SYNTAX),
            };
        }
        Ok(options)
    }

    /// The positions that `LIMIT` selects.
    fn range(&self, len: usize) -> std::ops::Range<usize> {
        let Some((offset, count)) = self.limit else { return 0..len };
        let start = usize::try_from(offset.max(0)).unwrap_or(usize::MAX).min(len);
        let count = usize::try_from(count).unwrap_or(len);
        start..start.saturating_add(count).min(len)
    }
}

/// Whether this `SORT` reads keys that are not among its arguments.
pub(crate) fn reads_computed_keys(arguments: &[Bytes]) -> bool {
    let is_key = |get: &Get<'_>| matches!(get, Get::Key(_));
    Options::parse(&arguments[2..], true)
        .is_ok_and(|options| options.by.is_some() || options.get.iter().any(is_key))
}

/// Whether such keys can be in another slot than the sorted one. A whole tag before the star
/// decides the slot.
pub(crate) fn reads_other_slots(arguments: &[Bytes]) -> bool {
    let Ok(options) = Options::parse(&arguments[2..], true) else { return false };
    let of_get = options
        .get
        .iter()
        .filter_map(|get| if let Get::Key(pattern) = get { Some(pattern) } else { None });
    let mut patterns = options.by.iter().chain(of_get);
    patterns.any(|pattern| !has_tag(pattern.before) || slot(pattern.before) != slot(&arguments[1]))
}

/// The elements in their order, and whether that order means anything.
fn elements(view: &View<'_>) -> Result<(Vec<Bytes>, bool), Failure> {
    let budget = view.budget();
    Ok(match view.entry(view.argument(1)).map(|entry| entry.value) {
        None => (Vec::new(), true),
        Some(Value::List(list)) => {
            (list.iter().map(|element| budget.copy(&element)).collect::<Result<_, _>>()?, true)
        }
        Some(Value::Set(set)) => (budget.collect_members(set.iter())?, false),
        Some(Value::SortedSet(set)) => {
            (set.iter().map(|(member, _)| budget.copy(member)).collect::<Result<_, _>>()?, true)
        }
        Some(_) => return Err(Failure::WRONG_TYPE),
    })
}

fn sorted(view: &View<'_>, options: &Options<'_>) -> Result<Vec<Bytes>, Failure> {
    let (mut all, has_order) = elements(view)?;
    // Each element gets a key, and sorting needs a buffer.
    view.budget().allocate_elements(2 * all.len())?;
    // The stored result must not depend on the order of a hash table.
    let is_unsorted = options.is_unsorted && (has_order || options.store.is_none());
    let order =
        |ordering: Ordering| if options.is_descending { ordering.reverse() } else { ordering };
    let value = |element: &Bytes| match &options.by {
        Some(pattern) => pattern.value(view, element),
        None => Some(element.clone()),
    };
    if is_unsorted {
        if options.is_descending && has_order {
            all.reverse();
        }
    } else if options.is_alphabetic || options.is_unsorted {
        let mut keyed: Vec<_> = all.into_iter().map(|element| (value(&element), element)).collect();
        view.budget()
            .sort(keyed.len(), keyed.iter().flat_map(|(key, _)| key).map(Bytes::len).sum())?;
        keyed.sort_by(|(left, _), (right, _)| order(left.cmp(right)));
        all = keyed.into_iter().map(|(_, element)| element).collect();
    } else {
        let score = |element: &Bytes| -> Result<Score, Failure> {
            let text = value(element).unwrap_or(Bytes::from_static(b"0"));
            view.budget().spend(LOOKUP_STEPS + text.len())?;
            parse_sort_score(&text)
                .ok_or(Failure::fixed("ERR One or more scores can't be converted into double"))
        };
        let keyed = all.into_iter().map(|element| Ok((score(&element)?, element)));
        let mut keyed = keyed.collect::<Result<Vec<_>, Failure>>()?;
        view.budget().sort(keyed.len(), keyed.iter().map(|(_, element)| element.len()).sum())?;
        keyed.sort_by(|left, right| order(left.cmp(right)));
        all = keyed.into_iter().map(|(_, element)| element).collect();
    }
    let range = options.range(all.len());
    Ok(all.drain(range).collect())
}

/// The selected elements, or what `GET` returns for them.
fn results(view: &View<'_>, options: &Options<'_>) -> Result<Vec<Option<Bytes>>, Failure> {
    let sorted = sorted(view, options)?;
    if options.get.is_empty() {
        return Ok(sorted.into_iter().map(Some).collect());
    }
    let get = |element: &Bytes| {
        let element = element.clone();
        options.get.iter().map(move |get| match get {
            Get::Element => Some(element.clone()),
            Get::Key(pattern) => pattern.value(view, &element),
            Get::Nothing => None,
        })
    };
    view.budget().allocate_elements(sorted.len().saturating_mul(2 * options.get.len()))?;
    let results = sorted.iter().flat_map(get).collect();
    view.budget().check().map(|()| results)
}

fn listed(results: Vec<Option<Bytes>>) -> Reply {
    Reply::Array(results.into_iter().map(Reply::from).collect())
}

pub(crate) fn sort_ro(view: &View<'_>) -> CommandResult {
    let options = Options::parse(&view.arguments[2..], false)?;
    Ok(listed(results(view, &options)?))
}

pub(crate) fn sort(edit: &mut Edit<'_>) -> CommandResult {
    let options = Options::parse(&edit.arguments[2..], true)?;
    let results = results(&edit.view(), &options)?;
    let Some(key) = options.store else { return Ok(listed(results)) };
    let values: Vec<Bytes> = results.into_iter().map(Option::unwrap_or_default).collect();
    let count = values.len();
    edit.reserve_elements(values.iter())?;
    edit.make(Change::Delete { key: key.clone() });
    if count > 0 {
        edit.make(Change::Push { key: key.clone(), end: End::Right, values });
    }
    Ok(Reply::count(count))
}
