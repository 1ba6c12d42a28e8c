//! Tests of request validation: well-formed requests are accepted, and truncated ones rejected.

use crate::{all_headers, body};
use flumen_kafka::examples::example;
use flumen_kafka::fuzz_targets::read_any;
use flumen_kafka::messages::{ApiVersionsResponse, RequestHeader};
use flumen_kafka::request::{Frame, ParsedHeader, parse_header};
use flumen_kafka::{Api, Header, StrBytes, encode_reply};
use flumen_model::Code;
use kafka_protocol::protocol::Encodable;

#[test]
fn every_request_decodes_in_every_version_and_no_truncated_one_does() {
    for header in all_headers() {
        let whole = example(header);
        read_any(header, &whole).unwrap_or_else(|error| panic!("{header:?}: {error}"));
        for cut in 0..whole.len() {
            assert!(read_any(header, &whole[..cut]).is_err(), "{header:?} cut at {cut} of {}", whole.len());
        }
    }
}

#[test]
fn headers_are_read_in_both_forms() {
    for header in all_headers() {
        let client = StrBytes::from_static_str("clíent");
        let written = RequestHeader::default()
            .with_request_api_key(header.api.row().key)
            .with_request_api_version(header.version)
            .with_correlation_id(header.correlation)
            .with_client_id(Some(client));
        let mut frame = Vec::new();
        written.encode(&mut frame, if header.api.is_flexible(header.version) { 2 } else { 1 }).unwrap();
        let body_at = frame.len();
        for (known, new_client) in [("", Some("clíent")), ("client", Some("clíent")), ("clíent", None)] {
            assert_eq!(
                parse_header(&frame, known),
                Ok(ParsedHeader::Request { header, new_client, body_at })
            );
        }
    }
}

#[test]
fn a_newer_api_versions_is_recognized_and_other_unknown_requests_are_rejected() {
    let frame = |key: i16, version: i16| [&key.to_be_bytes()[..], &version.to_be_bytes(), &[0; 6]].concat();
    assert_eq!(parse_header(&frame(18, 99), "").unwrap(), ParsedHeader::VersionsOnly { correlation: 0 });
    for (key, version) in [(0, 2), (0, 14), (1, 3), (999, 0), (-1, 0), (71, 0)] {
        assert_eq!(
            parse_header(&frame(key, version), "").unwrap_err().code,
            Code::Unsupported,
            "{key} {version}"
        );
    }
}

#[test]
fn the_api_versions_response_has_a_version_0_header() {
    let header = |api, version| Header { api, version, correlation: 7 };
    let response = encode_reply(header(Api::ApiVersions, 4), &ApiVersionsResponse::default()).unwrap();
    assert_eq!(response[..6], [0, 0, 0, 7, 0, 0], "no tagged fields between correlation and error");
}

#[test]
fn a_frame_is_bounded_before_it_is_read() {
    let frame = |length: i32, key: i16| [&length.to_be_bytes()[..], &key.to_be_bytes()].concat();
    assert_eq!(Frame::next(&frame(100, 0)).unwrap(), Frame::Partial { bytes: 104 });
    assert_eq!(Frame::next(&frame(100, 0)[..5]).unwrap(), Frame::Partial { bytes: 0 });
    for (length, key) in [(-1, 0), (7, 0), (i32::MAX, 0), (9 << 20, 3), (9 << 20, 999)] {
        assert!(Frame::next(&frame(length, key)).is_err(), "{length} bytes for API {key}");
    }
    assert!(Frame::next(b"GET / HTTP/1.1\r\n").is_err());
    assert!(Frame::next(&frame(9 << 20, 0)).is_ok(), "records may be large");
}

#[test]
fn trailing_bytes_are_ignored() {
    // librdkafka's request for all topics has three trailing bytes.
    let header = Header { api: Api::Metadata, version: 13, correlation: 3 };
    read_any(header, &[0, 0, 0, 0, 1, 0, 0]).unwrap();
    assert_eq!(body(&ApiVersionsResponse::default(), 0), [0; 6]);
}
