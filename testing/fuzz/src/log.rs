//! The files of the write-ahead log. A log that opens must accept a write, and open again with the
//! same content.
//!
//! An input is a list of batches: `flags u8 | length u8 | records`. Their headers and checksums are
//! added.

use crate::repository;
use quorate_consensus::raft::{Entry, LogWrite, Payload};
use quorate_storage::{FaultyDisk, Wal, WalOptions};
use quorate_types::{Bytes, ClusterId, NodeId};
use std::path::Path;
use std::sync::Arc;

const BLOCK_LEN_BYTES: usize = 4096;
const BATCH_HEADER_LEN_BYTES: usize = 24;
/// The rest of the header comes from the input.
const OUTLINE_FIELDS_LEN_BYTES: usize = 12;
const BATCHES_MAX: usize = 16;
const DIRECTORY: &str = "/log";
/// The batch starts a file.
const NEW_FILE: u8 = 1;
/// The bytes are a block of their own, without a valid header.
const RAW: u8 = 2;
/// The batch is counted, but not written.
const LOST: u8 = 4;

pub(crate) fn run(input: &[u8]) {
    let disk = FaultyDisk::new(0);
    for (sequence, file) in (1u64..).zip(files(input)) {
        disk.install(&Path::new(DIRECTORY).join(format!("{sequence:016x}.wal")), &file);
    }
    // With a bound for the terms, damage is repaired instead of refused.
    let extent = Path::new(DIRECTORY).join("extent");
    quorate_storage::Disk::create_dir(&disk, Path::new(DIRECTORY)).expect("the disk works");
    quorate_storage::mirrored::write(&disk, &extent, &[0, 0, 0, 100]).expect("the disk works");
    let options =
        WalOptions { segment_bytes: 32 << 10, ..WalOptions::new(ClusterId(1), NodeId(1)) };
    let open = || Wal::open(Arc::new(disk.clone()), Path::new(DIRECTORY), options);
    let Ok((mut wal, mut recovered)) = open() else { return };
    for (id, group) in &mut recovered.groups {
        let index = wal.last_index(*id);
        if let Some(location) =
            group.entries.first().and_then(|first| wal.locate(*id, first.index, index))
        {
            wal.reader().read(location, 1 << 20).expect("recovered entries can be read");
        }
        let entry = Entry {
            term: group.hard_state.term,
            index: index.next(),
            payload: Payload::Command(Bytes::new()),
        };
        group.entries.push(entry.clone());
        let write = LogWrite { entries: vec![entry], ..LogWrite::default() };
        wal.append(*id, &write).expect("the log accepts the next entry");
    }
    wal.sync().and_then(|()| wal.close()).expect("the disk works");
    let (_, again) = open().expect("a log that was closed can be opened");
    assert_eq!(again.groups, recovered.groups);
}

/// The format is described in `store/disk/storage/src/wal/format.rs`.
fn files(mut input: &[u8]) -> Vec<Vec<u8>> {
    let mut files = Vec::<Vec<u8>>::new();
    let mut previous = 0u32;
    for number in 1..=BATCHES_MAX as u64 {
        let [flags, len, rest @ ..] = input else { break };
        let records;
        (records, input) = rest.split_at(usize::from(*len).min(rest.len()));
        if files.is_empty() || flags & NEW_FILE != 0 {
            let fields = [1, 1, files.len() as u64 + 1, number].map(u64::to_le_bytes).concat();
            let mut file = [
                b"QUORWAL\n\x01\0\0\0",
                &crc32c::crc32c_append(crc32c::crc32c(&[1, 0, 0, 0]), &fields).to_le_bytes()[..],
                &fields,
            ]
            .concat();
            file.resize(BLOCK_LEN_BYTES, 0);
            files.push(file);
        }
        let sequence = files.len() as u64;
        let file = files.last_mut().expect("one was added");
        let len = (records.len().saturating_sub(OUTLINE_FIELDS_LEN_BYTES) as u32).to_le_bytes();
        let covered = [&number.to_le_bytes()[..], &previous.to_le_bytes(), &len, records].concat();
        let position = [sequence, file.len() as u64].map(u64::to_le_bytes).concat();
        previous = crc32c::crc32c_append(crc32c::crc32c(&position), &covered);
        if flags & RAW != 0 {
            file.extend_from_slice(records);
        } else if flags & LOST == 0 {
            file.extend([b"BTCH", &previous.to_le_bytes()[..], &covered].concat());
        }
        file.resize(file.len().next_multiple_of(BLOCK_LEN_BYTES), 0);
    }
    files
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let mut seed = Vec::new();
    for file in repository::files("store/disk/storage/fixtures/log-2", "") {
        let batches = file.chunks(BLOCK_LEN_BYTES).filter(|block| block.starts_with(b"BTCH"));
        for (place, batch) in batches.enumerate() {
            let len =
                batch[BATCH_HEADER_LEN_BYTES - 4].saturating_add(OUTLINE_FIELDS_LEN_BYTES as u8);
            seed.extend([if place == 0 { NEW_FILE } else { 0 }, len]);
            seed.extend(&batch[BATCH_HEADER_LEN_BYTES..][..usize::from(len)]);
        }
    }
    let torn = [&seed, &[RAW, 24][..], b"BTCH", &[1; 20]].concat();
    vec![seed, torn]
}
