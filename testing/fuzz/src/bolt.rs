//! A snapshot of etcd, which is restored.
//!
//! Most of a file is padding. So an input has only the start of each page, and [`PAGE_END`] stands
//! for the zeros.

use crate::repository;
use quorate_backup::Backup;
use quorate_table::MemoryTables;
use quorate_types::{LogIndex, Term};

const PAGE_LEN_BYTES: usize = 4096;
const PAGE_END: &[u8] = b"<END>";
/// The bytes that the checksum of a meta page covers. The checksum follows directly.
const META: std::ops::Range<usize> = 16..72;

pub(crate) fn run(input: &[u8]) {
    let file = tempfile::NamedTempFile::new().expect("there is a temporary directory");
    std::fs::write(file.path(), pages(input)).expect("the disk has space");
    let Ok(backup) = Backup::open(file.path(), true) else { return };
    drop((backup.status(), backup.keyspace()));
    if let Ok((kv, _)) =
        backup.fill(Box::new(MemoryTables::new()), None, None, LogIndex(1), Term(1))
    {
        quorate_kv::verify(&kv.view()).expect("a restored store is intact");
    }
}

fn pages(mut input: &[u8]) -> Vec<u8> {
    let mut file = Vec::new();
    while !input.is_empty() {
        let end = input
            .windows(PAGE_END.len())
            .position(|bytes| bytes == PAGE_END)
            .unwrap_or(input.len());
        file.extend_from_slice(&input[..end]);
        file.resize((file.len() + usize::from(end == 0)).next_multiple_of(PAGE_LEN_BYTES), 0);
        input = input.get(end + PAGE_END.len()..).unwrap_or_default();
    }
    for page in file.chunks_mut(PAGE_LEN_BYTES).take(2) {
        let fnv = |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3);
        let sum = page[META].iter().fold(0xcbf2_9ce4_8422_2325, fnv);
        page[META.end..META.end + 8].copy_from_slice(&sum.to_le_bytes());
    }
    file
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let short = |page: &[u8]| {
        let len = page.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
        [&page[..len], PAGE_END].concat()
    };
    let files = repository::files("store/disk/backup/fixtures", "etcd-");
    files
        .iter()
        .map(|file| {
            file.as_chunks::<PAGE_LEN_BYTES>().0.iter().flat_map(|page| short(page)).collect()
        })
        .collect()
}

pub(crate) fn words() -> Vec<String> {
    repository::words(
        "<END> key meta lease auth authUsers authRoles finishedCompactRev scheduledCompactRev",
    )
}
