//! Tests of Avro.

use super::*;

fn sized(bytes: &[u8]) -> Vec<u8> {
    [&zigzag(bytes.len() as i64), bytes].concat()
}

fn record(name: &str, fields: &[(&str, Value)]) -> Value {
    let fields = fields.iter().map(|(name, kind)| json!({ "name": name, "type": kind }));
    json!({ "type": "record", "name": name, "fields": Vec::from_iter(fields) })
}

fn site(schema: &Value) -> Site {
    Site::with("AVRO", &schema.to_string(), &[])
}

#[test]
fn numbers_and_logical_types_are_exact() {
    let logical = |kind: &str, name: &str| json!({ "type": kind, "logicalType": name });
    let decimal = json!({ "type": "bytes", "logicalType": "decimal", "precision": 40, "scale": 4 });
    let with_scale =
        |scale| json!({ "type": "bytes", "logicalType": "decimal", "precision": 9, "scale": scale });
    let fixed = json!({ "type": "fixed", "name": "F", "size": 2, "logicalType": "decimal", "precision": 4, "scale": 1 });
    let cases = [
        (json!("long"), zigzag(i64::MIN), "-9223372036854775808"),
        (json!("float"), 0.1_f32.to_le_bytes().into(), "0.1"),
        (json!("double"), f64::NAN.to_le_bytes().into(), r#""NaN""#),
        (json!("bytes"), b"\x02A".into(), r#"{"hex":"0241"}"#),
        (json!(["bytes"]), b"\0\x02A".into(), r#"{"hex":"41"}"#),
        (json!("string"), sized("\x1b\"ü\n".as_bytes()), r#""\u001b\"ü\n""#),
        (decimal.clone(), sized(&(-5_i8).to_be_bytes()), r#""-0.0005""#),
        (decimal, sized(&i128::MAX.to_be_bytes()), r#""17014118346046923173168730371588410.5727""#),
        (with_scale(json!("2")), sized(&[0x04, 0xd2]), r#""12.34""#),
        (with_scale(json!(2.0)), sized(&[0x04, 0xd2]), r#""12.34""#),
        (json!([with_scale(json!(-2))]), vec![0, 4, 0x04, 0xd2], r#"{"hex":"04d2"}"#),
        (fixed, vec![0x04, 0xce], r#""123.0""#),
        (logical("int", "date"), zigzag(2_932_896), r#""9999-12-31""#),
        (logical("int", "time-millis"), zigzag(3_600_001), r#""01:00:00.001""#),
        (logical("long", "timestamp-micros"), zigzag(-1), r#""1969-12-31T23:59:59.999999Z""#),
        (logical("long", "local-timestamp-nanos"), zigzag(1), r#""1970-01-01T00:00:00.000000001""#),
        (logical("long", "timestamp-millis"), zigzag(i64::MAX), "9223372036854775807"),
        (logical("string", "uuid"), sized(b"not one"), r#""not one""#),
        (logical("long", "of-our-own"), zigzag(7), "7"),
        (json!(["null", "int"]), vec![2, 6], "3"),
        (
            json!({ "type": "map", "values": "boolean" }),
            b"\x04\x02b\x01\x02a\x00\x00".into(),
            r#"{"a":false,"b":true}"#,
        ),
    ];
    for (schema, bytes, expected) in cases {
        assert_eq!(site(&schema).decode(&bytes).as_deref(), Ok(expected), "{schema}");
    }
}

#[test]
fn a_schema_may_have_what_only_registries_accept() {
    let schema = json!({ "type": "record", "name": "Value", "namespace": "shop-eu.orders", "fields": [
        { "name": "order-id", "type": "int", "default": "none" },
        { "name": "kind", "type": { "type": "enum", "name": "Kind", "symbols": ["a-b"], "default": "c" } },
        { "name": "again", "type": ["null", "shop-eu.orders.Kind"], "default": 5 },
    ] });
    assert_eq!(site(&schema).decode(&[2, 0, 2, 0]).unwrap(), r#"{"order-id":1,"kind":"a-b","again":"a-b"}"#);
}

#[test]
fn references_may_share_references_and_types() {
    let mut site = Site::with("AVRO", r#"["x.Order", "x.Refund"]"#, &["order", "refund"]);
    let cents = json!({ "type": "fixed", "name": "Cents", "size": 1, "logicalType": "decimal", "precision": 2, "scale": 2 });
    site.add_reference("id", &record("x.Id", &[("n", json!("int"))]).to_string(), &[]);
    for (subject, name) in [("order", "x.Order"), ("refund", "x.Refund")] {
        site.add_reference(
            subject,
            &record(name, &[("id", json!("Id")), ("sum", cents.clone())]).to_string(),
            &["id"],
        );
    }
    assert_eq!(site.decode(&[2, 14, 99]).unwrap(), r#"{"id":{"n":7},"sum":"0.99"}"#);
    assert_eq!(site.state().requests.len(), 4);
}

#[test]
fn a_malformed_or_enormous_record_is_refused() {
    let nulls = json!({ "type": "array", "items": "null" });
    let list = record("Node", &[("next", json!(["null", "Node"]))]);
    let decimal = json!({ "type": "bytes", "logicalType": "decimal", "precision": 9 });
    let cases = [
        (json!("string"), vec![20, b'a'], "failed to decode"),
        (json!("int"), vec![2, 2], "more bytes than its schema"),
        (json!("string"), zigzag(1 << 40), "a length in it is wrong"),
        (json!("bytes"), sized(&vec![0; 3 << 20]), "more than 4 MiB"),
        (nulls, [zigzag(1_000_000_000), vec![0]].concat(), "more than 64 MiB"),
        (list.clone(), vec![2; 1_000_000], "nested more than 128"),
        (record("Loop", &[("again", json!("Loop"))]), Vec::new(), "failed to decode"),
        (decimal, sized(&vec![1; 1 << 20]), "a decimal has more than"),
    ];
    for (schema, bytes, reason) in cases {
        site(&schema).assert_refuses(&bytes, reason);
    }
    assert!(site(&list).decode(&[vec![2; 40], vec![0]].concat()).is_ok());
}

#[test]
fn a_schema_that_doubles_at_each_level_is_refused_when_it_is_read() {
    let mut types = vec![record("R0", &[])];
    for level in 1..60 {
        let lower = json!(format!("R{}", level - 1));
        types.push(record(&format!("R{level}"), &[("a", lower.clone()), ("b", lower)]));
    }
    site(&json!(types)).assert_refuses(&zigzag(59), "failed to decode");
}

#[test]
fn a_malformed_or_enormous_schema_is_refused() {
    let wide = record("Wide", &Vec::from_iter((0..20_000).map(|_| ("f", json!("int")))));
    let nested = |inner| (0..38).fold(inner, |inner, level| record(&format!("R{level}"), &[("f", inner)]));
    let cases = [
        ("{".to_owned(), "unusable"),
        (r#""Missing""#.to_owned(), "unusable"),
        ("[".repeat(100_000), "recursion limit"),
        (nested(wide).to_string(), "more than 64 MiB"),
        (json!([record("A", &[]), record("A", &[("f", json!("int"))])]).to_string(), "two different types"),
    ];
    for (schema, reason) in cases {
        Site::with("AVRO", &schema, &[]).assert_refuses(&[], reason);
    }
    assert!(site(&nested(json!("null"))).decode(&[]).is_ok());
    let arrays = (0..126).fold(json!("null"), |inner, _| json!({ "type": "array", "items": inner }));
    assert!(site(&arrays).decode(&[vec![2; 126], vec![0; 126]].concat()).is_ok());
}
