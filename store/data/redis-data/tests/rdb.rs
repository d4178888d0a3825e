//! Files of real servers can be read, written files can be read again, and damaged files cause an
//! error.

use proptest::collection::vec;
use proptest::prelude::*;
use quorate_redis_data::rdb::{Commands, Flavor, Item, Key, Kind, Part, ReadError, Reader, Writer};
use quorate_redis_data::{Command, Dataset, Outcome, UnixMs};
use quorate_resp::Reply;

type Value = (Kind, Vec<Part>);

fn value() -> impl Strategy<Value = Value> {
    let bytes = || vec(any::<u8>(), 0..100).prop_map(bytes::Bytes::from);
    let score = any::<f64>().prop_filter("a number", |score| !score.is_nan());
    prop_oneof![
        bytes().prop_map(|text| (Kind::String, vec![Part::String(text)])),
        vec(bytes().prop_map(Part::Element), 1..80).prop_map(|parts| (Kind::List, parts)),
        vec(bytes().prop_map(Part::Element), 1..5).prop_map(|parts| (Kind::Set, parts)),
        vec((bytes(), bytes()), 1..5).prop_map(|all| (
            Kind::Hash,
            all.into_iter().map(|(f, v)| Part::Field(f, v)).collect()
        )),
        vec((bytes(), score), 1..5).prop_map(|all| (
            Kind::SortedSet,
            all.into_iter().map(|(m, s)| Part::Scored(m, s)).collect()
        )),
    ]
}

fn lent(part: &Part) -> Part<&[u8]> {
    match part {
        Part::String(text) => Part::String(text),
        Part::Element(element) => Part::Element(element),
        Part::Field(field, value) => Part::Field(field, value),
        Part::Scored(member, score) => Part::Scored(member, *score),
    }
}

fn read(file: &[u8]) -> Result<Vec<Item>, ReadError> {
    let mut reader = Reader::new(file)?;
    let mut items = Vec::new();
    while let Some(item) = reader.next()? {
        items.push(item);
    }
    Ok(items)
}

fn fixture(name: &str) -> Vec<u8> {
    std::fs::read(format!("{}/fixtures/dumps/{name}", env!("CARGO_MANIFEST_DIR")))
        .expect("it exists")
}

/// The commands for the items of one key.
fn commands(items: &[Item], name: &str) -> Vec<String> {
    let mut commands = Commands::default();
    let mut lines = Vec::new();
    let mut put =
        |args: &[&[u8]]| lines.push(String::from_utf8_lossy(&args.join(&b' ')).into_owned());
    let mut is_wanted = false;
    for item in items {
        if let Item::Key(key) = item {
            is_wanted = key.name == name;
        }
        if is_wanted {
            commands.add(item.clone(), &mut put);
        }
    }
    commands.end_key(put);
    lines
}

#[test]
fn files_of_current_servers_are_read() {
    for server in ["redis-7.2", "redis-7.4", "redis-8.6", "redis-8.8", "valkey-9.1"] {
        let file = fixture(&format!("{server}.rdb"));
        let items = read(&file).unwrap();
        let check = |name, expect: &[&str]| assert_eq!(commands(&items, name), expect, "{server}");
        check("text", &["SET text hello", "PEXPIREAT text 4102444800000"]);
        check("list", &["RPUSH list a 1"]);
        check("set", &["SADD set a"]);
        check("scores", &["ZADD scores 1.5 a"]);
        check("elsewhere", &["SET elsewhere 1"]);
        let small = commands(&items, "small");
        let large = commands(&items, "large");
        assert!(["HSET small a 1 b 2", "HSET small b 2 a 1"].contains(&&*small[0]), "{server}");
        assert!([" a 1", " b 2", " c 3"].iter().all(|field| large[0].contains(field)), "{server}");
        let expiries = [
            "HPEXPIREAT small 4102444800000 FIELDS 1 a",
            "HPEXPIREAT large 4102444800000 FIELDS 1 a",
            "HPEXPIREAT large 4102444800007 FIELDS 1 b",
        ];
        assert_eq!(
            [&small[1..], &large[1..]].concat(),
            if server == "redis-7.2" { &[][..] } else { &expiries }
        );
        check(
            "stream",
            &[
                "XADD stream 1-1 a 1",
                "XADD stream 2-1 b 2",
                "XSETID stream 2-1 ENTRIESADDED 2 MAXDELETEDID 0-0",
                "XGROUP CREATE stream group 0-0 ENTRIESREAD -1",
                "XGROUP CREATECONSUMER stream group ann",
                "XCLAIM stream group ann 0 1-1 TIME 1700000000000 RETRYCOUNT 3 FORCE JUSTID KEEPREF",
                if server == "redis-8.8" {
                    "XCLAIM stream group  0 2-1 TIME 1000000000000 JUSTID RETRYCOUNT 3 FORCE KEEPREF"
                } else {
                    "XCLAIM stream group ann 0 2-1 TIME 1700000000000 RETRYCOUNT 3 FORCE JUSTID KEEPREF"
                },
            ],
        );
        assert_eq!(
            commands(&items, "once").len(),
            if server.starts_with("redis-8") { 2 } else { 0 }
        );
        assert!((0..file.len()).all(|len| read(&file[..len]).is_err()), "{server}");
    }
}

#[test]
fn types_that_quorate_lacks_are_named() {
    let items = read(&fixture("redis-8.8.rdb")).unwrap();
    let kind = |name| {
        items.iter().find_map(|item| {
            if let Item::Key(key) = item { (key.name == name).then_some(key.kind) } else { None }
        })
    };
    assert_eq!(kind("array"), Some(Kind::Array));
    assert!(matches!(kind("vectors"), Some(Kind::Module(module)) if module.name() == "vectorset"));
    assert!(commands(&items, "array").is_empty() && commands(&items, "vectors").is_empty());
}

#[test]
fn the_magic_decides_what_a_number_means() {
    let file = |header: &str, records: &[u8]| {
        read(&[header.as_bytes(), records, b"\xff", &[0; 8]].concat())
    };
    // Metadata of a module, before a string.
    let metadata = b"\xf3\x01name\x02\x05\x00\x00\x01k\x01v";
    assert_eq!(commands(&file("REDIS0013", metadata).unwrap(), "k"), ["SET k v"]);
    assert!(matches!(file("VALKEY080", metadata), Err(ReadError::SlotsMoving)));
    assert!(matches!(file("REDIS0012", b"\x16\x01k"), Err(ReadError::Unsupported { .. })));
    assert!(matches!(file("VALKEY080", b"\x1c\x01k\x00\x00"), Err(ReadError::Damaged { .. })));
    assert!(matches!(file("REDIS0015", b""), Err(ReadError::Version { found: 15 })));
    assert!(matches!(file("VALKEY081", b""), Err(ReadError::Version { found: 81 })));
    assert!(matches!(file("REDIS0080", b""), Err(ReadError::Foreign)));
}

#[test]
fn a_large_hash_has_its_expiries_between_its_fields() {
    let mut file = b"VALKEY080\x16\x01h\x44\x00".to_vec();
    (0..1024).for_each(|number| {
        file.extend([format!("\x04{number:04}\x01v").as_bytes(), &7i64.to_le_bytes()].concat());
    });
    let lines = commands(&read(&[&file[..], b"\xff", &[0; 8]].concat()).unwrap(), "h");
    let starts = [
        "HSET h 0000 v",
        "HPEXPIREAT h 7 FIELDS 512 0000",
        "HSET h 0512 v",
        "HPEXPIREAT h 7 FIELDS 512 0512",
    ];
    assert!(
        lines.len() == 4 && lines.iter().zip(starts).all(|(line, start)| line.starts_with(start))
    );
}

#[test]
fn dumped_hashes_of_current_servers_are_read() {
    for name in ["redis-8.8-hash.bin", "valkey-9.1-hash.bin"] {
        let dumped = fixture(name);
        let mut reader = Reader::of_value(&dumped, &"h".into(), usize::MAX).unwrap();
        let items: Vec<Item> = std::iter::from_fn(|| reader.next().unwrap()).collect();
        assert_eq!(commands(&items, "h"), ["HSET h a 1", "HPEXPIREAT h 4102444800000 FIELDS 1 a"]);
    }
}

#[test]
fn restore_gives_fields_their_expiries() {
    for name in ["redis-8.8-hash.bin", "valkey-9.1-hash.bin"] {
        // In the second case, the only field has expired.
        for (now_ms, expect) in [(0, 4_102_444_800_000), (4_102_444_800_001, -2)] {
            let mut dataset = Dataset::new(1);
            let mut run = |args: Vec<bytes::Bytes>| {
                let outcome =
                    dataset.evaluate(UnixMs(now_ms), 0, &Command::parse(args, 0).unwrap()).outcome;
                let Outcome::Reply(reply) = outcome else { panic!("nothing blocks") };
                reply
            };
            assert_eq!(
                run(vec!["RESTORE".into(), "h".into(), "5000".into(), fixture(name).into()]),
                Reply::OK
            );
            let time = run(["HPEXPIRETIME", "h", "FIELDS", "1", "a"].map(Into::into).into());
            assert_eq!(time, Reply::Array(vec![Reply::Integer(expect)]));
            dataset.check_invariants();
        }
    }
}

#[test]
fn restore_names_a_type_that_quorate_lacks() {
    // An array with one integer, from Redis 8.8.
    let mut dumped = b"\x1c\x01\x00\x00\x01\x0c\0\0\0\0\0\0\0\x0e\x00".to_vec();
    dumped.extend(crc::Crc::<u64>::new(&crc::CRC_64_REDIS).checksum(&dumped).to_le_bytes());
    let restore =
        Command::parse(vec!["RESTORE".into(), "k".into(), "0".into(), dumped.into()], 0).unwrap();
    let Outcome::Reply(reply) = Dataset::new(1).evaluate(UnixMs(0), 0, &restore).outcome else {
        panic!("nothing blocks")
    };
    assert_eq!(reply, Reply::error("ERR the value is an array, which Quorate does not have"));
}

proptest! {
    #![proptest_config(quorate_testkit::cases(256))]

    #[test]
    fn what_is_written_is_read_again(
        values in vec((value(), any::<Option<i64>>()), 0..8),
        database in any::<u64>(),
        cut in any::<prop::sample::Index>(),
        flipped in any::<prop::sample::Index>(),
    ) {
        let mut writer = Writer::new(Vec::new(), Flavor::Redis, "tool", "1").unwrap();
        writer.database(database, values.len() as u64, 0).unwrap();
        let mut expect = Vec::new();
        for (number, ((kind, parts), expires_at_ms)) in values.into_iter().enumerate() {
            let name = number.to_string();
            writer.key(name.as_bytes(), expires_at_ms, kind, parts.len() as u64).unwrap();
            parts.iter().for_each(|part| writer.part(lent(part)).unwrap());
            expect.push(Item::Key(Key { database, name: name.into(), expires_at_ms, kind }));
            expect.extend(parts.into_iter().map(Item::Part));
        }
        let (mut file, len_bytes) = writer.finish().unwrap();
        prop_assert_eq!(file.len() as u64, len_bytes);
        prop_assert_eq!(read(&file).unwrap(), expect);

        prop_assert!(read(&file[..cut.index(file.len())]).is_err());
        let flipped = flipped.index(file.len());
        file[flipped] ^= 1;
        // The version may be another one that is known.
        prop_assert!(read(&file).is_err() || flipped < 9);
    }

    #[test]
    fn a_single_value_is_read_again(
        (kind, parts) in value(),
        cut in any::<prop::sample::Index>(),
        flipped in any::<prop::sample::Index>(),
    ) {
        let mut writer = Writer::of_value(Vec::new());
        writer.key(b"ignored", Some(5), kind, parts.len() as u64).unwrap();
        parts.iter().for_each(|part| writer.part(lent(part)).unwrap());
        let (mut dumped, _) = writer.finish().unwrap();
        let name = bytes::Bytes::from_static(b"name");
        let read = |dumped: &[u8]| {
            let mut reader = Reader::of_value(dumped, &name, usize::MAX)?;
            std::iter::from_fn(|| reader.next().transpose()).collect::<Result<Vec<Item>, ReadError>>()
        };
        let key = Key { database: 0, name: name.clone(), expires_at_ms: None, kind };
        let expect = std::iter::once(Item::Key(key)).chain(parts.into_iter().map(Item::Part));
        prop_assert_eq!(read(&dumped).unwrap(), expect.collect::<Vec<_>>());
        prop_assert!(read(&dumped[..cut.index(dumped.len())]).is_err());
        let flipped = flipped.index(dumped.len());
        dumped[flipped] ^= 1;
        prop_assert!(read(&dumped).is_err());
    }

    #[test]
    fn any_bytes_are_a_file_or_an_error(bytes: Vec<u8>) {
        let _ = read(&bytes);
        let _ = Reader::of_value(&bytes, &bytes::Bytes::new(), usize::MAX);
        let _ = read(&[b"REDIS0014", &bytes[..]].concat());
        let _ = read(&[b"VALKEY080", &bytes[..]].concat());
    }
}

#[test]
fn pending_entries_outlive_their_messages_in_a_dump() {
    let mut dataset = Dataset::new(1);
    let mut run = |line: &str, last: Option<bytes::Bytes>| {
        let args = line.split(' ').map(|word| word.to_owned().into()).chain(last).collect();
        let Outcome::Reply(reply) =
            dataset.evaluate(UnixMs(9), 0, &Command::parse(args, 0).unwrap()).outcome
        else {
            panic!("nothing blocks")
        };
        dataset.check_invariants();
        reply
    };
    (1..=4).for_each(|id| drop(run(&format!("XADD s {id} f v"), None)));
    for line in [
        "XGROUP CREATE s g 0",
        "XREADGROUP GROUP g c STREAMS s >",
        "XDEL s 3",
        "XTRIM s MAXLEN 2",
        "XTRIM s MAXLEN 0",
    ] {
        run(line, None);
        let Reply::Bulk(dump) = run("DUMP s", None) else { panic!("it exists") };
        run("DEL t", None);
        assert_eq!(run("RESTORE t 0", Some(dump)), Reply::OK);
        assert_eq!(run("XPENDING t g - + 9", None), run("XPENDING s g - + 9", None), "{line}");
    }
    assert_eq!(run("XACK t g 1 3", None), Reply::Integer(2));
}
