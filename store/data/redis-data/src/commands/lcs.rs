//! `LCS`: the longest common subsequence of two strings, using the table of the lengths for all
//! pairs of prefixes.

use crate::argument::{integer, is};
use crate::context::View;
use crate::failure::Failure;
use crate::spec::CommandResult;
use bytes::Bytes;
use quorate_resp::Reply;

/// The maximum size of the table, which bounds memory and time.
const CELLS_MAX: usize = 64 * 1024 * 1024;

/// A common part of both strings, with its first and last positions.
struct Match {
    a: (usize, usize),
    b: (usize, usize),
}

#[derive(Default)]
struct Options {
    wants_len: bool,
    wants_places: bool,
    with_len: bool,
    len_min: i64,
}

fn options(arguments: &[Bytes]) -> Result<Options, Failure> {
    let mut options = Options::default();
    let mut args = arguments.iter();
    while let Some(arg) = args.next() {
        match () {
            () if is(arg, "len") => options.wants_len = true,
            () if is(arg, "idx") => options.wants_places = true,
            () if is(arg, "withmatchlen") => options.with_len = true,
            () if is(arg, "minmatchlen") => {
                options.len_min = integer(args.next().ok_or(Failure::SYNTAX)?)?.max(0);
            }
            () => return Err(Failure::SYNTAX),
        }
    }
    if options.wants_len && options.wants_places {
        return Err(Failure::fixed(
            "ERR If you want both the length and indexes, please just use IDX.",
        ));
    }
    Ok(options)
}

pub(crate) fn lcs(view: &View<'_>) -> CommandResult {
    let text = |key| {
        let refused = Failure::fixed("ERR The specified keys must contain string values");
        view.text(key)
            .map_err(|_| refused)
            .map(|text| text.map(|text| text.to_bytes()).unwrap_or_default())
    };
    let a = text(view.argument(1))?;
    let b = text(view.argument(2))?;
    let options = options(&view.arguments[3..])?;

    let cells = (a.len() + 1).saturating_mul(b.len() + 1);
    if cells > CELLS_MAX {
        return Err(Failure::fixed(
            "ERR Insufficient memory, transient memory for LCS exceeds proto-max-bulk-len",
        ));
    }
    view.budget().allocate(cells * size_of::<u32>())?;
    // Each common byte can be a match of its own.
    view.budget().allocate_elements(8 * a.len().min(b.len()))?;
    view.budget().spend(cells / 4)?;

    let lens = lens(&a, &b);
    let len = lens[cells - 1] as usize;
    if options.wants_len {
        return Ok(Reply::count(len));
    }

    let (common, matches) = walk_back(&a, &b, &lens, len);
    if !options.wants_places {
        return Ok(Reply::Bulk(common.into()));
    }

    let span =
        |(first, last): (usize, usize)| Reply::Array(vec![Reply::count(first), Reply::count(last)]);
    let ranges = matches.into_iter().filter_map(|Match { a, b }| {
        let len = a.1 - a.0 + 1;
        let mut items = vec![span(a), span(b)];
        if options.with_len {
            items.push(Reply::count(len));
        }
        (len as i64 >= options.len_min).then_some(Reply::Array(items))
    });
    let ranges = ranges.collect();
    Ok(Reply::Map(vec![
        (Reply::text("matches"), Reply::Array(ranges)),
        (Reply::text("len"), Reply::count(len)),
    ]))
}

/// For each pair of prefixes, the length of their longest common subsequence, row by row.
fn lens(a: &[u8], b: &[u8]) -> Vec<u32> {
    let width = b.len() + 1;
    let mut lens = vec![0u32; (a.len() + 1) * width];
    for (row, x) in (1..).zip(a) {
        for (column, y) in (1..).zip(b) {
            let at = row * width + column;
            lens[at] =
                if x == y { lens[at - width - 1] + 1 } else { lens[at - 1].max(lens[at - width]) };
        }
    }
    lens
}

/// The subsequence, and its parts from last to first.
fn walk_back(a: &[u8], b: &[u8], lens: &[u32], len: usize) -> (Vec<u8>, Vec<Match>) {
    let width = b.len() + 1;
    let mut row = a.len();
    let mut column = b.len();
    let mut left = len;
    let mut common = vec![0; len];
    let mut matches = Vec::new();
    let mut open: Option<Match> = None;
    while row > 0 && column > 0 {
        if a[row - 1] == b[column - 1] {
            left -= 1;
            common[left] = a[row - 1];
            row -= 1;
            column -= 1;
            match &mut open {
                Some(found) if found.a.0 == row + 1 && found.b.0 == column + 1 => {
                    found.a.0 = row;
                    found.b.0 = column;
                }
                _ => matches.extend(open.replace(Match { a: (row, row), b: (column, column) })),
            }
        } else if lens[(row - 1) * width + column] > lens[row * width + column - 1] {
            row -= 1;
        } else {
            column -= 1;
        }
    }
    matches.extend(open);
    (common, matches)
}
