//! Tests that the deserializer reads `rmp_serde`'s output, and rejects all that `rmp_serde` does.

use std::collections::BTreeMap;
use std::net::IpAddr;

use proptest::collection::{btree_map, vec};
use proptest::prelude::*;
use proptest::sample::Index;
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};

use super::{decode, encode};

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Unit;

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Newtype(i32);

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Pair(u8, [u16; 3]);

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Record {
    number: u64,
    #[serde(default)]
    flag: bool,
}

/// Every shape of serde's data model that stored types may use.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
enum Shape {
    Empty,
    Scalars(bool, u64, i64, char, ()),
    Structs(Unit, Newtype, Pair, Record),
    Text(String),
    Bytes(#[serde(with = "serde_bytes")] Vec<u8>),
    Address(IpAddr),
    List(Vec<Shape>),
    Map(BTreeMap<u16, Shape>),
    Fields { inner: Option<Box<Shape>>, last: u8 },
}

fn shape() -> impl Strategy<Value = Shape> {
    // Shifting right by 0 to 63 bits gives integers of every encoded width.
    let scalars = (any::<(bool, u64, i64, char)>(), 0..64_u32);
    let structs = any::<(i32, u8, [u16; 3], u64, bool)>();
    let leaf = prop_oneof![
        Just(Shape::Empty),
        scalars.prop_map(|((a, b, c, d), by)| Shape::Scalars(a, b >> by, c >> by, d, ())),
        structs.prop_map(|(a, b, c, number, flag)| {
            Shape::Structs(Unit, Newtype(a), Pair(b, c), Record { number, flag })
        }),
        ".{0,200}".prop_map(Shape::Text),
        vec(any::<u8>(), 0..300).prop_map(Shape::Bytes),
        any::<IpAddr>().prop_map(Shape::Address),
    ];
    leaf.prop_recursive(3, 40, 20, |inner| {
        prop_oneof![
            vec(inner.clone(), 0..20).prop_map(Shape::List),
            btree_map(any::<u16>(), inner.clone(), 0..20).prop_map(Shape::Map),
            (proptest::option::of(inner.prop_map(Box::new)), any::<u8>())
                .prop_map(|(inner, last)| Shape::Fields { inner, last }),
        ]
    })
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 1000, failure_persistence: None, ..Default::default() })]

    #[test]
    fn any_generated_value_is_unchanged_after_messagepack_encoding_and_decoding(value in shape()) {
        prop_assert_eq!(decode::<Shape>(&encode(&value)).unwrap(), value);
    }

    #[test]
    fn truncated_input_is_rejected(value in shape(), end: Index) {
        let bytes = encode(&value);
        prop_assert!(decode::<Shape>(&bytes[..end.index(bytes.len())]).is_err());
    }

    #[test]
    fn corrupted_messagepack_is_rejected_or_decoded_to_the_same_value_as_by_rmp_serde(value in shape(), at: Index, byte: u8) {
        let mut bytes = encode(&value);
        *at.get_mut(&mut bytes) = byte;
        if let Ok(read) = decode::<Shape>(&bytes) {
            prop_assert_eq!(rmp_serde::from_slice::<Shape>(&bytes).unwrap(), read);
        }
    }

    #[test]
    fn decoding_skips_unknown_fields_and_gives_missing_fields_their_default(added in shape(), number: u64) {
        #[derive(Serialize)]
        struct Later {
            added: Shape,
            number: u64,
        }
        let read: Record = decode(&encode(&Later { added, number })).unwrap();
        prop_assert_eq!(read, Record { number, flag: false });
    }
}

#[test]
fn strings_and_collections_longer_than_65535_survive_encoding_and_decoding() {
    let value = Shape::List(vec![
        Shape::Text("x".repeat(70_000)),
        Shape::Bytes(vec![7; 70_000]),
        Shape::List(vec![Shape::Empty; 70_000]),
        Shape::Map((0..=u16::MAX).map(|key| (key, Shape::Empty)).collect()),
    ]);
    assert_eq!(decode::<Shape>(&encode(&value)).unwrap(), value);
}

#[test]
fn malformed_input_is_rejected_with_its_cause() {
    fn cause<T: serde::de::DeserializeOwned + std::fmt::Debug>(bytes: &[u8]) -> String {
        decode::<T>(bytes).unwrap_err().to_string()
    }
    let cases = [
        (cause::<IgnoredAny>(&[0x91; 100_000]), "nested too deeply"),
        (cause::<Vec<u64>>(b"\xdd\xff\xff\xff\xff"), "end of input"),
        (cause::<(u8, u8)>(&encode(&(1, 2, 3))), "more items"),
        (cause::<u8>(&encode(&256)), "invalid value"),
        (cause::<String>(b"\xa1\xff"), "not UTF-8"),
        (cause::<Shape>(&encode("Later")), "unknown variant `Later`"),
        (cause::<Shape>(&encode("Text")), "lacks its content"),
    ];
    for (message, expected) in cases {
        assert!(message.contains(expected), "{message}");
    }
}
