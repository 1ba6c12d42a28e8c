//! Tests of Protobuf.

use super::*;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use prost_reflect::prost::Message;

fn site(body: &str, references: &[&str]) -> Site {
    Site::with("PROTOBUF", &format!("syntax = \"proto3\"; {body}"), references)
}

fn number(field: u64, value: u64) -> Vec<u8> {
    [varint(field << 3), varint(value)].concat()
}

fn sized(field: u64, bytes: &[u8]) -> Vec<u8> {
    [&varint(field << 3 | 2), &varint(bytes.len() as u64), bytes].concat()
}

/// The fields of the schema's first message.
fn first(fields: &[Vec<u8>]) -> Vec<u8> {
    [vec![0], fields.concat()].concat()
}

#[test]
fn numbers_are_exact_and_defaults_show() {
    let mut site = site(
        "enum E { A = 0; B = 1; } message M { uint64 big_id = 1; int32 zero = 2; optional int32 unset = 3; E e = 4;
         repeated E list = 5; map<int32, bytes> map = 6; }",
        &[],
    );
    let entry = [number(1, 7), sized(2, b"\xff")].concat();
    let bytes =
        first(&[number(1, u64::MAX), sized(5, &[1, 9]), number(5, 0), sized(6, &entry), number(99, 1)]);
    let expected =
        r#"{"big_id":"18446744073709551615","zero":0,"e":"A","list":["B",9,"A"],"map":{"7":"/w=="}}"#;
    assert_eq!(site.decode(&bytes).unwrap(), expected);
}

#[test]
fn a_wrapped_infinity_is_not_null() {
    let mut site = site(
        r#"import "google/protobuf/wrappers.proto"; message M { google.protobuf.FloatValue f = 1; }"#,
        &[],
    );
    let wrapped = sized(1, &[&[0x0d][..], &f32::INFINITY.to_le_bytes()].concat());
    assert_eq!(site.decode(&first(&[wrapped])).unwrap(), r#"{"f":"Infinity"}"#);
}

#[test]
fn imports_that_clients_never_register_are_built_in_and_options_are_ignored() {
    let mut site = site(
        r#"import "google/protobuf/timestamp.proto"; import "google/type/money.proto"; import "google/type/date.proto";
           import "confluent/meta.proto"; import "confluent/type/decimal.proto"; import "shop/id.proto";
           option (ours) = { a: { b: 1 } };
           message M { google.protobuf.Timestamp at = 1; google.type.Money sum = 2; shop.Id id = 4;
             confluent.type.Decimal rate = 3 [(confluent.field_meta) = { params: [{ key: "scale", value: "3" }] }]; }"#,
        &["shop/id.proto"],
    );
    site.add_reference(
        "shop/id.proto",
        "syntax = \"proto3\"; package shop; message Id { string s = 1; }",
        &[],
    );
    let rate = [sized(1, &[0xfb, 0x2e]), number(3, 3)].concat();
    let bytes = first(&[
        sized(1, &number(1, 60)),
        sized(2, &number(2, 5)),
        sized(3, &rate),
        sized(4, &sized(1, b"x")),
    ]);
    let expected = concat!(
        r#"{"at":"1970-01-01T00:01:00Z","sum":{"currency_code":"","units":"5","nanos":0},"#,
        r#""rate":"-1.234","id":{"s":"x"}}"#
    );
    assert_eq!(site.decode(&bytes).unwrap(), expected);
}

#[test]
fn public_imports_are_followed_through_many_levels_that_share_files() {
    const LEVELS: usize = 25;
    let mut site = site(r#"import "a0"; message M { Last last = 1; }"#, &["a0"]);
    for level in 0..LEVELS {
        let next = ["a", "b", "c"].map(|file| format!("{file}{}", level + 1));
        let imports = String::from_iter(next.iter().map(|file| format!("import public \"{file}\";")));
        for file in ["a", "b", "c"] {
            site.add_reference(&format!("{file}{level}"), &imports, &next.each_ref().map(String::as_str));
        }
    }
    for (file, text) in [("a", "message Last { optional int32 n = 1; }"), ("b", ";"), ("c", ";")] {
        site.add_reference(&format!("{file}{LEVELS}"), text, &[]);
    }
    assert_eq!(site.decode(&first(&[sized(1, &number(1, 5))])).unwrap(), r#"{"last":{"n":5}}"#);
}

#[test]
fn the_indexes_select_a_nested_message_in_text_and_in_a_compiled_file() {
    let text = "syntax = \"proto3\"; message A {} message B { map<string, int32> m = 1; message C { int32 c = 1; } }";
    let compiled = BASE64_STANDARD.encode(protox_parse::parse("b.proto", text).unwrap().encode_to_vec());
    // Only the compiled file has the map's entry type, which comes first.
    for (schema, index) in [(text, 0), (text, 2), (&compiled, 2)] {
        let mut site = Site::with("PROTOBUF", schema, &[]);
        assert_eq!(site.decode(&[4, 2, index, 8, 5]).unwrap(), r#"{"c":5}"#);
        assert_eq!(site.decode(&[0]).unwrap(), "{}");
        for indexes in [&[2, 4][..], &[1], &[], &[0xff; 20]] {
            site.assert_refuses(indexes, "no message at its indexes");
        }
    }
}

#[test]
fn a_header_may_name_the_schema_by_its_guid() {
    let mut site = Site::new();
    let schema = response("PROTOBUF", "syntax = \"proto3\"; message A {} message B { int32 b = 1; }", &[]);
    site.respond("/schemas/guids/07070707-0707-0707-0707-070707070707", &schema);
    let header = [&[1][..], &[7; 16], &[2, 2]].concat();
    let frame = Frame::of(Part::Value, &[8, 5], Some(&header)).unwrap();
    assert_eq!(site.decoder.decode(frame).json.unwrap(), r#"{"b":5}"#);
}

#[test]
fn an_any_shows_its_message_if_the_schema_has_it_and_cannot_nest_without_end() {
    let mut site = site(
        r#"import "google/protobuf/any.proto"; message M { google.protobuf.Any a = 1; int32 n = 2; }"#,
        &[],
    );
    let any = |url: &str, value: &[u8]| sized(1, &[sized(1, url.as_bytes()), sized(2, value)].concat());
    assert_eq!(
        site.decode(&first(&[any("x/M", &number(2, 3))])).unwrap(),
        r#"{"a":{"@type":"x/M","n":3},"n":0}"#
    );
    assert_eq!(
        site.decode(&first(&[any("x/Y", b"a")])).unwrap(),
        r#"{"a":{"type_url":"x/Y","value":"YQ=="},"n":0}"#
    );
    let deep = (0..5000).fold(Vec::new(), |inner, _| any("/M", &inner));
    site.assert_refuses(&first(&[deep]), "nested more than 128");
}

#[test]
fn a_malformed_or_enormous_message_is_refused() {
    let mut site = site("message M { repeated M list = 1; string s = 2; repeated bool flags = 3; }", &[]);
    let nested = |levels| (0..levels).fold(Vec::new(), |inner, _| sized(1, &inner));
    let cases = [
        (vec![0x12, 9, b'a'], "failed to decode"),
        (sized(2, b"\xff"), "failed to decode"),
        (nested(5000), "nested more than 128"),
        (vec![0x23; 1_000_000], "failed to decode"),
        (sized(1, &sized(2, b"")).repeat(500_000), "more than 64 MiB"),
        (sized(3, &vec![1; 3_000_000]), "more than 64 MiB"),
        (sized(2, &vec![0; 1 << 20]), "more than 4 MiB"),
    ];
    for (bytes, reason) in cases {
        site.assert_refuses(&first(&[bytes]), reason);
    }
    assert!(site.decode(&first(&[nested(99)])).is_ok());
}

#[test]
fn a_malformed_or_enormous_schema_is_refused() {
    let messages = String::from_iter((0..5000).map(|number| format!("message M{number} {{}}")));
    let cases = [
        "message M { Missing m = 1; }".to_owned(),
        "message M {".repeat(50_000),
        format!("message M {{ {} }}", "optional group G = 1 {".repeat(20_000)),
        format!("option (a) = {};", "{ a: ".repeat(100_000)),
        format!("package {}; {messages}", "p".repeat(100_000)),
        "message M { message E { option map_entry = true; } repeated E e = 1; }".to_owned(),
        "message M { message E { option map_entry = true; M key = 1; M value = 2; } repeated E e = 1; }"
            .to_owned(),
        format!("package {}p; message M {{}}", "p.".repeat(20_000)),
    ];
    for schema in cases {
        site(&schema, &[]).assert_refuses(&[0], "the schema is unusable");
    }
}
