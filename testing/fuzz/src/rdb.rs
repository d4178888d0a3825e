//! The dump format of Redis: as a file, as the value of `RESTORE`, and as the libraries of
//! `FUNCTION RESTORE`.

use crate::replicas::Replicas;
use crate::repository;
use crc::{CRC_64_REDIS, Crc};
use quorate_redis_data::rdb::Reader;
use quorate_resp::{Reply, split_inline};

const VERSION: [u8; 2] = [14, 0];
const FOOTER_LEN_BYTES: usize = 10;
static SUM: Crc<u64> = Crc::<u64>::new(&CRC_64_REDIS);

/// The commands that run on a restored value. Commands for other types fail.
const COMMANDS: [&str; 10] = [
    "APPEND k a",
    "RPOP k",
    "SPOP k",
    "HINCRBY k a 1",
    "ZPOPMIN k",
    "XINFO STREAM k FULL",
    "XADD k * a b",
    "XREADGROUP GROUP g c STREAMS k >",
    "XAUTOCLAIM k g d 0 0",
    "XTRIM k MAXLEN 1",
];

pub(crate) fn run(input: &[u8]) {
    if let Ok(mut reader) = Reader::new(input) {
        while let Ok(Some(_)) = reader.next() {}
        return;
    }
    let mut dumped = [input, &VERSION].concat();
    dumped.extend(SUM.checksum(&dumped).to_le_bytes());
    let mut replicas = Replicas::new();
    replicas.call(&[b"FUNCTION", b"RESTORE", &dumped]);
    if replicas.call(&[b"RESTORE", b"k", b"0", &dumped]).is_some_and(|reply| !reply.is_error()) {
        if let Some(Reply::Bulk(again)) = replicas.call(&[b"DUMP", b"k"]) {
            let reply = replicas.call(&[b"RESTORE", b"copy", b"0", &again]);
            assert!(
                !reply.as_ref().is_some_and(Reply::is_error),
                "a dump cannot be restored: {reply:?}"
            );
        }
        for command in COMMANDS {
            replicas.call(&command.split(' ').map(str::as_bytes).collect::<Vec<_>>());
        }
    }
    replicas.check();
}

/// Encodings that only Redis writes: packed values, compressed strings and numbers, and a library.
const VALUES: [&[u8]; 9] = [
    b"\x0b\x0c\x02\0\0\0\x02\0\0\0\x01\0\x02\0",
    b"\x10\x0c\x0c\0\0\0\x02\0\x81a\x02\x01\x01\xff",
    b"\x11\x0c\x0c\0\0\0\x02\0\x81a\x02\x01\x01\xff",
    b"\x12\x01\x02\x0c\x0c\0\0\0\x02\0\x81a\x02\x01\x01\xff",
    b"\x0d\x10\x10\0\0\0\x0d\0\0\0\x02\0\0\x01a\x03\xf2\xff",
    b"\x0e\x01\x10\x10\0\0\0\x0d\0\0\0\x02\0\0\x01a\x03\xf2\xff",
    b"\0\xc3\x05\x15\0a\xe0\x0b\0",
    b"\x03\x02\xc0\x07\x031.5\xc1\x01\x02\xfe",
    b"\xf5\x39#!lua name=a\nredis.register_function('f', function() end)",
];

const FILES: [&[u8]; 2] = [
    include_bytes!("../../../store/data/redis-data/fixtures/dumps/redis-8.8.rdb"),
    include_bytes!("../../../store/data/redis-data/fixtures/dumps/valkey-9.1.rdb"),
];

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let mut values = VALUES.map(<[u8]>::to_vec).to_vec();
    for lines in repository::redis_commands("") {
        let mut replicas = Replicas::new();
        let commands: Vec<_> =
            lines.iter().filter_map(|line| split_inline(line.as_bytes())).collect();
        let key = commands.first().and_then(|command| command.get(1)).cloned().unwrap_or_default();
        commands.into_iter().for_each(|command| drop(replicas.execute(command)));
        if let Some(Reply::Bulk(dumped)) = replicas.call(&[b"DUMP", &key]) {
            values.push(dumped[..dumped.len() - FOOTER_LEN_BYTES].to_vec());
        }
    }
    let mut stream = Replicas::new();
    let pending = "XADD k 1-1 a b;XADD k 2-1 c d;XGROUP CREATE k g 0;XREADGROUP GROUP g c COUNT 1 STREAMS k >;DUMP k";
    for command in pending.split(';').filter_map(|line| split_inline(line.as_bytes())) {
        if let Some(Reply::Bulk(dumped)) = stream.execute(command) {
            values.extend(
                dumped.len().checked_sub(FOOTER_LEN_BYTES).map(|len| dumped[..len].to_vec()),
            );
        }
    }
    // A field, a database and an expiry come first. A checksum of zero is not checked.
    let head = b"REDIS0010\xfa\x01a\x01b\xfe\0\xfb\x01\x01\xfc\0\0\0\0\0\x02\0\0";
    let file =
        |value: &Vec<u8>| [head, &value[..1], b"\x01k", &value[1..], b"\xff", &[0; 8]].concat();
    values.iter().map(file).chain(values.iter().cloned()).chain(FILES.map(<[u8]>::to_vec)).collect()
}
