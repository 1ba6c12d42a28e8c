//! Tests of ACL matching and validation, and of the text form of credentials.

use super::*;
use crate::Code;

fn read_topic(name: &str, pattern_type: PatternType) -> Acl {
    Acl { pattern_type, ..Acl::allow("User:app", Operation::Read, ResourceType::Topic, name) }
}

#[test]
fn only_an_allow_implies_describe() {
    assert!(Operation::Read.covers(Permission::Allow, Operation::Describe));
    assert!(Operation::AlterConfigs.covers(Permission::Allow, Operation::DescribeConfigs));
    assert!(Operation::All.covers(Permission::Deny, Operation::Describe));
    assert!(!Operation::Read.covers(Permission::Deny, Operation::Describe));
    assert!(!Operation::Create.covers(Permission::Allow, Operation::Describe));
}

#[test]
fn only_a_match_filter_finds_wildcards_and_prefixes() {
    use PatternType::*;
    let acls =
        [("orders", Literal), ("orders", Prefixed), ("ord", Prefixed), ("*", Literal), ("ord", Literal)];
    let found = |pattern| {
        let filter = AclFilter { resource_name: Some("orders".into()), pattern, ..AclFilter::default() };
        acls.map(|(name, pattern_type)| filter.matches(&read_topic(name, pattern_type)))
    };
    assert_eq!(found(PatternFilter::Match), [true, true, true, true, false]);
    assert_eq!(found(PatternFilter::Any), [true, true, false, false, false]);
    assert_eq!(found(PatternFilter::Exact(Literal)), [true, false, false, false, false]);
}

#[test]
fn acls_that_could_never_match_are_rejected() {
    let valid = || read_topic("orders", PatternType::Literal);
    assert_eq!(Acl { host: "::1".into(), ..valid() }.validate(), Ok(()));
    for acl in [
        Acl { resource_name: String::new(), ..valid() },
        Acl { resource_type: ResourceType::Cluster, ..valid() },
        Acl { principal: "app".into(), ..valid() },
        Acl { host: "10.0.0.0/8".into(), ..valid() },
    ] {
        assert_eq!(acl.validate().map_err(|error| error.code), Err(Code::InvalidRequest), "{acl:?}");
    }
}

#[test]
fn a_credential_survives_its_text_form_and_no_truncation_of_it_parses() {
    let credential = ScramCredential {
        mechanism: ScramMechanism::Sha256,
        iterations: 4096,
        salt: vec![171; 16],
        stored_key: vec![172; 32],
        server_key: vec![173; 32],
    };
    let text = credential.to_text();
    assert_eq!(ScramCredential::from_text(&format!("{text}\r\n")).as_ref(), Ok(&credential));
    assert!((0..text.len()).all(|end| ScramCredential::from_text(&text[..end]).is_err()));
    assert!(!format!("{credential:?}").contains("17"));
}
