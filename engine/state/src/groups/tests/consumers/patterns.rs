//! Tests of subscription patterns: their syntax, their size, and matching in slices.

use super::fixture::*;
use crate::groups::tests::node::*;
use crate::groups::*;
use flumen_model::Code;

fn by_pattern(pattern: &str) -> ConsumerHeartbeat {
    ConsumerHeartbeat { topics: None, pattern: Some(pattern.into()), ..join_of("a") }
}

fn names(count: usize) -> Vec<String> {
    (0..count).map(|number| format!("{:x}.orders-{number}", number * 7919)).collect()
}

#[test]
fn patterns_have_the_syntax_of_re2() {
    let all = ["a.b", "axb", "A-1", "a_b", "aaa"];
    let cases: [(&str, &[&str]); 20] = [
        (r"\Qa.b\E", &["a.b"]),
        (r"\Qa.b", &["a.b"]),
        (r"\Qa\E+", &["aaa"]),
        (r"\Q(\E|a\.b", &["a.b"]),
        (r"\pL+", &["axb", "aaa"]),
        (r"\p{Lu}\PL\p{Nd}", &["A-1"]),
        (r"[\p{Greek}a]+|\p{^Latin}", &["aaa"]),
        (r"\141\056\x62", &["a.b"]),
        (r"a\Cb", &["a.b", "axb", "a_b"]),
        (r"a{3}|{x}|a{,3}|b{", &["aaa"]),
        (r"a[[.]b", &["a.b"]),
        (r"a[]x]b", &["axb"]),
        (r"a[.&&_~~]b", &["a.b", "a_b"]),
        (r"[\w-.]{3}", &all),
        (r"A[+--]1", &["A-1"]),
        (r"a[^[:alpha:].]b", &["a_b"]),
        (r"[a-ü]+|é", &["axb", "aaa"]),
        (r"(?i)a[^X]B", &["a.b", "a_b"]),
        (r"(?P<first>a)(?<rest>a*)|\<", &["aaa"]),
        (r"(^a\.b$)|(^ax.*)", &["a.b", "axb"]),
    ];
    for (pattern, expected) in cases {
        let mut node = Node::new();
        let topics = Topics::of(&mut node, &all.map(|name| (name, 1)));
        let mut expected: Assigned = expected.iter().flat_map(|name| topics.places(name, &[0])).collect();
        expected.sort();
        assert_eq!(node.durable(by_pattern(pattern)).assigned, Some(expected), "{pattern}");
    }
    for invalid in
        [r"\1", r"\", "[a", "[b-a]", "(?=a)", "(?<!a)>", r"\p{Alpha}", "[[:nope:]]", "a{2,1}", r"\xZ", "*"]
    {
        assert_eq!(Node::new().refused(by_pattern(invalid)), Code::InvalidPattern, "{invalid}");
    }
}

#[test]
fn a_list_of_thousands_of_names_is_matched_in_slices_and_survives_a_restart() {
    let mut node = Node::new();
    let names = names(3000);
    let mut topics = Topics::of(&mut node, &[("other", 1)]);
    names.iter().step_by(100).for_each(|name| topics.create(&mut node, name, 1));
    let call = node.consumer_heartbeat(by_pattern(&names.join("|")));
    assert!(!node.response.contains_key(&call), "one slice does not match all topics");
    let other = ConsumerHeartbeat { group: "h".into(), ..by_pattern("oth.*") };
    let other = node.consumer_heartbeat(other);
    assert!(node.response[&other].is_ok(), "a small pattern does not wait for a large one");
    node.pass(1);
    let response = node.response[&call].clone().unwrap();
    assert_eq!(response.assigned.as_ref().map(Vec::len), Some(30));

    node.restart(settings());
    let again = ConsumerHeartbeat { owned: response.assigned.clone(), ..heartbeat_of("a", response.epoch) };
    assert_eq!(node.durable(again).assigned, None, "nothing is revoked while the pattern is matched again");
    topics.create(&mut node, &names[1], 1);
    for _ in 0..3 {
        node.pass(1_000);
        let epoch = node.consumers().members[0].epoch;
        node.durable(heartbeat_of("a", epoch));
    }
    assert_eq!(node.consumers().members[0].assigned.len(), 31);
}

#[test]
fn a_pattern_of_a_megabyte_is_refused() {
    for piece in ["a|", "(?P<a>)", r"\pL", "[a-z]"] {
        let pattern = piece.repeat((1 << 20) / piece.len());
        assert_eq!(Node::new().refused(by_pattern(&pattern)), Code::InvalidPattern, "{piece}");
    }
}
