//! Written files can be read again, and damaged files cause an error.

use proptest::collection::vec;
use proptest::prelude::*;
use quorate_redis_data::rdb::{Item, Key, Kind, Part, ReadError, Reader, Writer};

type Value = (Kind, Vec<Part>);

fn value() -> impl Strategy<Value = Value> {
    let bytes = || vec(any::<u8>(), 0..100).prop_map(bytes::Bytes::from);
    let score = any::<f64>().prop_filter("a number", |score| !score.is_nan());
    prop_oneof![
        bytes().prop_map(|text| (Kind::String, vec![Part::String(text)])),
        vec(bytes().prop_map(Part::Element), 1..80).prop_map(|parts| (Kind::List, parts)),
        vec(bytes().prop_map(Part::Element), 1..5).prop_map(|parts| (Kind::Set, parts)),
        vec((bytes(), bytes()), 1..5)
            .prop_map(|all| (Kind::Hash, all.into_iter().map(|(f, v)| Part::Field(f, v)).collect())),
        vec((bytes(), score), 1..5)
            .prop_map(|all| (Kind::SortedSet, all.into_iter().map(|(m, s)| Part::Scored(m, s)).collect())),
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

proptest! {
    #[test]
    fn what_is_written_is_read_again(
        values in vec((value(), any::<Option<i64>>()), 0..8),
        database in any::<u64>(),
        cut in any::<prop::sample::Index>(),
        flipped in any::<prop::sample::Index>(),
    ) {
        let mut writer = Writer::new(Vec::new(), "tool", "1").unwrap();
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
        let _ = read(&[b"REDIS0011", &bytes[..]].concat());
    }
}
