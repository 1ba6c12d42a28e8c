//! Tests of the frames, of the requests to the registry, and of its failures.

use super::*;

#[test]
fn text_and_small_numbers_name_no_schema() {
    for bytes in
        [&b"hello world"[..], &7_u64.to_be_bytes(), &[0, 0, 0, 1], &[1; 20], &[0, 0x80, 0, 0, 1], b""]
    {
        assert!(Frame::of(Part::Key, bytes, None).is_none(), "{bytes:?}");
    }
}

#[test]
fn json_keeps_its_digits_and_takes_one_line() {
    let mut site = Site::with("JSON", "{}", &["never requested"]);
    assert_eq!(
        site.decode(b"{\r\n  \"n\": 1.00000000000000000001\n}").unwrap(),
        r#"{"n": 1.00000000000000000001}"#
    );
    site.assert_refuses(b"{", "failed to decode");
}

#[test]
fn a_schema_is_requested_once_and_an_unknown_one_again_after_a_while() {
    let mut site = Site::new();
    for _ in 0..3 {
        site.assert_refuses(&[2], "no such schema");
    }
    site.respond("/schemas/ids/1", &json!({ "schema": "\"int\"" }));
    for _ in 0..3 {
        site.state().now += Duration::from_secs(31);
        assert_eq!(site.decode(&[2]).unwrap(), "1");
    }
    assert_eq!(site.state().requests.len(), 2);
}

#[test]
fn an_unavailable_registry_gets_one_request_for_each_pause_and_known_schemas_still_work() {
    let mut site = Site::with("AVRO", "\"int\"", &[]);
    site.respond("/schemas/ids/2", &json!({ "schema": "\"int\"" }));
    site.decode(&[2]).unwrap();
    site.state().is_down = true;
    for id in 2..100 {
        assert_eq!(site.decode_with(Part::Value, id, &[2]), Err("it is down".to_owned()));
    }
    assert_eq!((site.decode(&[2]).is_ok(), site.state().requests.len()), (true, 2));
    site.state().is_down = false;
    site.state().now += Duration::from_secs(31);
    assert!(site.decode_with(Part::Value, 2, &[2]).is_ok());
}

#[test]
fn keys_that_look_like_many_ids_cause_few_requests_and_do_not_starve_the_values() {
    let mut site = Site::with("AVRO", "\"int\"", &[]);
    for id in 2..100_000 {
        site.decode_with(Part::Key, id, &[]).unwrap_err();
    }
    assert!(site.state().requests.len() <= 60);
    assert!(site.decode(&[2]).is_ok());
}

#[test]
fn the_cache_forgets_its_oldest_schemas() {
    let mut site = Site::new();
    for id in 1..=200 {
        site.respond(&format!("/schemas/ids/{id}"), &response("PROTOBUF", "message M {}", &[]));
        site.decode_with(Part::Value, id, &[0]).unwrap();
    }
    for (id, requests) in [(200, 200), (1, 201)] {
        site.decode_with(Part::Value, id, &[0]).unwrap();
        assert_eq!(site.state().requests.len(), requests);
    }
}

#[test]
fn references_are_limited() {
    let names = Vec::from_iter((0..1001).map(|number| format!("r{number}")));
    let names = Vec::from_iter(names.iter().map(String::as_str));
    let site_with = |references: &[&str], of_each: &dyn Fn(usize) -> Vec<usize>| {
        let site = Site::with("AVRO", "\"int\"", references);
        for (number, name) in names.iter().enumerate() {
            site.add_reference(
                name,
                "\"int\"",
                &Vec::from_iter(of_each(number).into_iter().map(|at| names[at])),
            );
        }
        site
    };
    site_with(&["r0"], &|number| vec![(number + 1) % 3]).assert_refuses(&[2], "refers to itself");
    site_with(&["r0"], &|number| vec![(number + 1) % 1000]).assert_refuses(&[2], "over 32 deep");
    site_with(&names, &|_| Vec::new()).assert_refuses(&[2], "more than 1000 references");
    site_with(&["gone"], &|_| Vec::new()).assert_refuses(&[2], "lacks its reference gone, version 1");
    assert!(site_with(&names[..1000], &|_| Vec::new()).decode(&[2]).is_ok());
    Site::with("AVRO", &" ".repeat(5 << 20), &[]).assert_refuses(&[], "more than 4 MiB");
}
