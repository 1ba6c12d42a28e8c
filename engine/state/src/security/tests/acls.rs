//! Tests of ACL evaluation: Kafka's rules one by one, and the index against a plain scan.

use super::*;
use Operation::{All, Describe, Read, Write};
use flumen_model::node::limits::{ACLS_PER_CHANGE_MAX, SECURITY_BYTES_MAX};
use flumen_model::security::{ANY_PRINCIPAL, PatternFilter};
use proptest::prelude::*;
use proptest::sample::select;
use std::collections::BTreeSet;

#[test]
fn a_deny_wins_over_any_allow_but_not_over_a_super_user() {
    let for_all = Acl { principal: ANY_PRINCIPAL.into(), ..prefixed(deny(allow(Read, "sec"))) };
    let mut fixture = Fixture::with_acls([allow(All, "*"), allow(Read, "secret"), for_all]);
    assert!(!fixture.may(Read, "secret"));
    assert!(fixture.may(Describe, "secret") && fixture.may(Write, "secret") && fixture.may(Read, "se"));
    assert!(!fixture.tables().allows(APP, HOST, Read, ResourceType::Group, "se"));
    fixture.run(set_super_user(APP, true));
    assert!(fixture.may(Read, "secret"));
}

#[test]
fn a_prefix_that_does_not_match_hides_no_shorter_one() {
    let acls =
        [prefixed(allow(Read, "orders")), prefixed(allow(Read, "orda")), prefixed(deny(allow(Read, "o")))];
    assert!(!Fixture::with_acls(acls).may(Read, "orders"));
    let fixture = Fixture::with_acls(["o", "orda", "orders-eu"].map(|name| prefixed(allow(Read, name))));
    assert!(fixture.may(Read, "orders"));
}

#[test]
fn a_prefixed_asterisk_is_no_wildcard() {
    let fixture = Fixture::with_acls([prefixed(allow(Read, "*")), allow(Read, "orders*")]);
    assert!(!fixture.may(Read, "orders") && fixture.may(Read, "*x"));
}

#[test]
fn hosts_are_compared_as_addresses_and_listed_as_written() {
    for (written, client, is_match) in [
        ("10.0.0.1", "::ffff:10.0.0.1", true),
        ("::ffff:10.0.0.1", "10.0.0.1", true),
        ("2001:DB8:0:0:0:0:0:1", "2001:db8::1", true),
        ("10.0.0.1", "::ffff:10.0.0.2", false),
        ("0.0.0.1", "::1", false),
    ] {
        let acl = Acl { host: written.into(), ..allow(Read, "a") };
        let tables = Fixture::with_acls([acl.clone()]).tables();
        let is_allowed = tables.allows(APP, client.parse().unwrap(), Read, ResourceType::Topic, "a");
        assert_eq!(is_allowed, is_match, "{written} {client}");
        assert!(tables.acls(&AclFilter::default()).eq([&acl]));
    }
}

#[test]
fn an_allow_that_a_deny_covers_entirely_allows_no_topic() {
    let cases = [
        (vec![allow(Write, "a"), deny(allow(Write, "a"))], false),
        (vec![prefixed(allow(Write, "ab")), prefixed(deny(allow(All, "a")))], false),
        (vec![allow(All, "*"), deny(allow(Write, "*"))], false),
        (vec![allow(Read, "a")], false),
        (vec![prefixed(allow(Write, "a")), deny(allow(Write, "a"))], true),
        (vec![allow(Write, "*"), prefixed(deny(allow(Write, "*")))], true),
    ];
    for (acls, expected) in cases {
        let tables = Fixture::with_acls(acls.clone()).tables();
        assert_eq!(tables.allows_any(APP, HOST, Write, ResourceType::Topic), expected, "{acls:?}");
    }
}

#[test]
fn one_invalid_acl_rejects_all_of_its_change() {
    let acls = vec![allow(Read, "a"), Acl { host: "example.com".into(), ..allow(Read, "b") }];
    assert_eq!(Fixture::new().refused(SecurityChange::CreateAcls(acls)), Code::InvalidRequest);
}

#[test]
fn one_change_affects_at_most_ten_thousand_acls() {
    let acls = || (0..=ACLS_PER_CHANGE_MAX).map(|number| allow(Read, &format!("{number:05}")));
    let mut fixture = Fixture::with_acls(acls().skip(1));
    assert_eq!(fixture.refused(SecurityChange::CreateAcls(acls().collect())), Code::InvalidRequest);
    fixture.run(SecurityChange::CreateAcls(vec![allow(Write, "a")]));
    assert!(fixture.may(Read, "00001") && fixture.may(Read, "05000") && !fixture.may(Read, "00000"));
    assert_eq!(fixture.refused(SecurityChange::DeleteAcls(AclFilter::default())), Code::InvalidRequest);
    fixture.run(SecurityChange::DeleteAcls(AclFilter { operation: Some(Read), ..AclFilter::default() }));
    assert_eq!(fixture.tables().acl_count(), 1);
}

#[test]
fn full_tables_accept_revocations_and_new_passwords() {
    let large =
        |number: usize| Acl { principal: format!("User:{number:01000}"), ..allow(Read, &"x".repeat(1000)) };
    let fitting = (SECURITY_BYTES_MAX - Fixture::new().tables().bytes) / codec::acl_bytes(&large(0));
    let mut fixture = Fixture::with_acls((0..fitting).map(large));
    assert_eq!(fixture.refused(SecurityChange::CreateAcls(vec![large(fitting)])), Code::LimitReached);
    assert_ne!(fixture.run(add_user("admin")), Outcome::Unchanged);
    fixture.run(SecurityChange::DeleteAcls(AclFilter {
        principal: Some(large(7).principal),
        ..AclFilter::default()
    }));
    fixture.run(SecurityChange::CreateAcls(vec![large(fitting)]));
}

const PRINCIPALS: [&str; 3] = [APP, "User:ap", ANY_PRINCIPAL];
const HOSTS: [&str; 5] = ["*", "*", "10.0.0.1", "::ffff:10.0.0.1", "::1"];
const TYPES: [ResourceType; 2] = [ResourceType::Topic, ResourceType::Group];
/// `é` and `è` share their first byte.
const NAME: &str = "[abéè*]{1,3}";

fn any_acl() -> impl Strategy<Value = Acl> {
    let operation = select(&[All, Read, Write, Describe][..]);
    let client = (select(&PRINCIPALS[..]), select(&HOSTS[..]));
    let resource = (select(&TYPES[..]), select(PatternType::ALL), NAME);
    (client, resource, operation, prop::bool::weighted(0.1)).prop_map(
        |((principal, host), (resource_type, pattern_type, name), operation, is_deny)| {
            let acl = Acl {
                host: host.into(),
                pattern_type,
                ..Acl::allow(principal, operation, resource_type, &name)
            };
            if is_deny { deny(acl) } else { acl }
        },
    )
}

fn scan(acls: &BTreeSet<Acl>, host: IpAddr, operation: Operation, name: &str) -> bool {
    let has = |permission| {
        acls.iter().any(|acl| {
            (acl.permission, acl.resource_type) == (permission, ResourceType::Topic)
                && acl.operation.covers(permission, operation)
                && acl.matches_name(name)
                && [APP, ANY_PRINCIPAL].contains(&acl.principal.as_str())
                && acl.host.parse().map_or(true, |named: IpAddr| named.to_canonical() == host)
        })
    };
    has(Permission::Allow) && !has(Permission::Deny)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn the_index_agrees_with_a_plain_scan(
        acls in prop::collection::vec(any_acl(), 0..300),
        deletions in prop::collection::vec((any_acl(), any::<[bool; 3]>()), 0..4),
        names in prop::collection::vec("[abéè*]{0,4}", 20),
    ) {
        let mut fixture = Fixture::with_acls(acls.clone());
        let mut model = BTreeSet::from_iter(acls);
        for (acl, [by_principal, by_host, is_match]) in deletions {
            let filter = AclFilter {
                principal: by_principal.then_some(acl.principal),
                resource_name: (!by_host).then_some(acl.resource_name),
                host: by_host.then_some(acl.host),
                pattern: if is_match { PatternFilter::Match } else { PatternFilter::Any },
                ..AclFilter::default()
            };
            let deleted = match fixture.run(SecurityChange::DeleteAcls(filter.clone())) {
                Outcome::SecurityChanged { deleted_acls } => BTreeSet::from_iter(deleted_acls),
                _ => BTreeSet::new(),
            };
            prop_assert!(deleted.iter().eq(model.iter().filter(|acl| filter.matches(acl))));
            model.retain(|acl| !deleted.contains(acl));
        }
        let restored = Metadata::restore(&fixture.0.snapshot()).unwrap().view().security().clone();
        for tables in [fixture.tables(), restored] {
            prop_assert_eq!(&BTreeSet::from_iter(tables.acls(&AclFilter::default()).cloned()), &model);
            for host in [HOST, "::1".parse().unwrap(), "10.0.0.2".parse().unwrap()] {
                for operation in [Read, Describe] {
                    for name in &names {
                        let is_allowed = tables.allows(APP, host, operation, ResourceType::Topic, name);
                        prop_assert_eq!(is_allowed, scan(&model, host, operation, name), "{} {}", host, name);
                    }
                    // No pattern contains `z`, so each such name stands for all that only its prefix covers.
                    let mut witnesses = model.iter().flat_map(|acl| [acl.resource_name.clone(), format!("{}z", acl.resource_name), "z".into()]);
                    let exists = witnesses.any(|name| tables.allows(APP, host, operation, ResourceType::Topic, &name));
                    prop_assert_eq!(tables.allows_any(APP, host, operation, ResourceType::Topic), exists);
                }
            }
        }
    }
}
