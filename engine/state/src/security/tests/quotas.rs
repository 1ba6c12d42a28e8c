//! Tests of quota precedence and validation.

use super::*;
use QuotaKind::{Fetch, Produce};

#[test]
fn removing_a_quota_falls_back_to_the_next_in_kafkas_order_and_at_last_to_none() {
    let order =
        [("u", "c"), ("u", "*"), ("u", "-"), ("*", "c"), ("*", "*"), ("*", "-"), ("-", "c"), ("-", "*")];
    let mut fixture = Fixture::new();
    for (rate, (user, client_id)) in (1..).zip(order).chain([(99, ("v", "c")), (99, ("u", "d"))]) {
        fixture.run(set_quota(entity(user, client_id), Produce, Some(rate)));
    }
    for (rate, (user, client_id)) in (1..).zip(order) {
        assert_eq!(fixture.tables().quota(Produce, "u", "c"), Some((&entity(user, client_id), rate)));
        fixture.run(set_quota(entity(user, client_id), Produce, None));
    }
    assert_eq!(fixture.tables().quota(Produce, "u", "c"), None);
    assert_eq!(fixture.tables().quotas().count(), 2);
}

#[test]
fn each_kind_of_quota_is_resolved_separately() {
    let mut fixture = Fixture::new();
    fixture.run(set_quota(entity("u", "-"), Produce, Some(1)));
    fixture.run(set_quota(entity("*", "-"), Produce, Some(2)));
    fixture.run(set_quota(entity("*", "-"), Fetch, Some(3)));
    let rate = |kind, user| fixture.tables().quota(kind, user, "").map(|(_, rate)| rate);
    assert_eq!([rate(Produce, "u"), rate(Produce, "v"), rate(Fetch, "u")], [Some(1), Some(2), Some(3)]);
}

#[test]
fn a_client_named_like_the_default_is_not_the_default() {
    let mut fixture = Fixture::new();
    fixture.run(set_quota(entity("-", "<default>"), Fetch, Some(1)));
    assert_eq!(fixture.tables().quota(Fetch, "u", "c"), None);
}

#[test]
fn invalid_quotas_are_rejected() {
    let twice = SecurityChange::AlterQuota { entity: entity("u", "-"), rates: vec![(Fetch, None); 2] };
    for change in [
        twice,
        set_quota(entity("-", "-"), Fetch, Some(1)),
        set_quota(entity("", "-"), Fetch, Some(1)),
        set_quota(entity("u", &"x".repeat(1025)), Fetch, Some(1)),
        set_quota(entity("u", "-"), Fetch, Some(0)),
    ] {
        assert_eq!(Fixture::new().refused(change), Code::InvalidRequest);
    }
}
