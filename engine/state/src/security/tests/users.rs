//! Tests of users and super users.

use super::*;
use ScramMechanism::{Sha256, Sha512};
use flumen_model::node::limits::{SUPER_USERS_MAX, USER_NAME_BYTES_MAX};

fn delete_user(name: &str) -> SecurityChange {
    SecurityChange::DeleteUser { name: name.into() }
}

#[test]
fn each_mechanism_has_its_own_credential() {
    let mut fixture = Fixture::new();
    fixture.run(alter_user("app", &[Sha512], &[]));
    let upsert = vec![credential(Sha256, 1)];
    fixture.run(SecurityChange::AlterUser {
        name: "app".into(),
        upsert,
        delete: Vec::new(),
        must_be_new: false,
    });
    assert_eq!(
        fixture.tables().user("app").unwrap().credentials,
        [credential(Sha256, 1), credential(Sha512, 0xbb)]
    );
    fixture.run(alter_user("app", &[Sha256], &[Sha512]));
    assert_eq!(fixture.tables().user("app").unwrap().credentials, [credential(Sha256, 0xbb)]);
    assert_eq!(fixture.refused(alter_user("app", &[Sha256], &[Sha512])), Code::UnknownUser);
}

#[test]
fn a_user_keeps_its_id_until_it_is_deleted() {
    let mut fixture = Fixture::new();
    let id = |fixture: &Fixture| fixture.tables().user("app").unwrap().id;
    fixture.run(add_user("app"));
    let first = id(&fixture);
    assert_eq!(first, fixture.tables().version());
    fixture.run(alter_user("app", &[Sha512], &[]));
    assert_eq!(id(&fixture), first);
    fixture.run(delete_user("app"));
    fixture.run(add_user("app"));
    assert!(id(&fixture) > first);
}

#[test]
fn invalid_changes_of_users_are_rejected() {
    let mut fixture = Fixture::new();
    for name in ["", "ANONYMOUS", "*", "a\nb", &"x".repeat(USER_NAME_BYTES_MAX + 1)] {
        assert_eq!(fixture.refused(add_user(name)), Code::InvalidCredential, "{name}");
    }
    let change = |name: &str, iterations| SecurityChange::AlterUser {
        name: name.into(),
        upsert: vec![ScramCredential { iterations, ..credential(Sha256, 1) }],
        delete: Vec::new(),
        must_be_new: true,
    };
    assert_eq!(fixture.refused(change("app", 4095)), Code::InvalidCredential);
    assert_eq!(fixture.refused(change("admin", 4096)), Code::UserExists);
    assert_eq!(fixture.refused(alter_user("app", &[], &[])), Code::InvalidRequest);
    assert_eq!(fixture.refused(alter_user("app", &[Sha256], &[Sha256])), Code::InvalidRequest);
    assert_eq!(fixture.refused(alter_user("app", &[], &[Sha256])), Code::UnknownUser);
    assert_eq!(fixture.refused(delete_user("app")), Code::UnknownUser);
    for principal in ["app", "User:", "User:*", "User:ANONYMOUS"] {
        assert_eq!(fixture.refused(set_super_user(principal, true)), Code::InvalidRequest, "{principal}");
    }
    fixture.run(change("a,b=c@example.com", 16_384));
}

#[test]
fn a_super_user_with_a_password_always_remains() {
    let removals =
        [delete_user("admin"), set_super_user("User:admin", false), alter_user("admin", &[], &[Sha256])];
    for removal in removals {
        let mut fixture = Fixture::new();
        fixture.run(set_super_user("User:CN=ops", true));
        fixture.run(add_user("app"));
        assert_eq!(fixture.refused(removal.clone()), Code::InvalidRequest);
        fixture.run(set_super_user(APP, true));
        fixture.run(removal);
        assert!(!fixture.tables().is_super_user("User:admin"));
        assert_eq!(fixture.refused(delete_user("app")), Code::InvalidRequest);
    }
}

fn user_with_rights() -> Fixture {
    let others = Acl { principal: "User:app2".into(), ..allow(Operation::Read, "a") };
    let mut fixture =
        Fixture::with_acls([allow(Operation::Read, "a"), deny(allow(Operation::Read, "b")), others]);
    fixture.run(add_user("app"));
    fixture.run(set_super_user(APP, true));
    for (user, client_id) in [("app", "-"), ("app", "x"), ("app2", "-"), ("-", "app")] {
        fixture.run(set_quota(entity(user, client_id), QuotaKind::Fetch, Some(1)));
    }
    fixture
}

#[test]
fn a_recreated_user_inherits_denies_but_no_rights() {
    let mut fixture = user_with_rights();
    let deleted_acls = vec![allow(Operation::Read, "a")];
    assert_eq!(fixture.run(delete_user("app")), Outcome::SecurityChanged { deleted_acls });
    fixture.run(add_user("app"));
    assert!(!fixture.may(Operation::Read, "a"));
    let tables = fixture.tables();
    assert_eq!(tables.acl_count(), 2);
    assert!(tables.quotas().map(|(entity, ..)| entity).eq(&[entity("-", "app"), entity("app2", "-")]));
}

#[test]
fn deleting_the_last_credential_keeps_acls_and_quotas() {
    let mut fixture = user_with_rights();
    fixture.run(alter_user("app", &[], &[Sha256]));
    let tables = fixture.tables();
    assert!(tables.user("app").is_none() && !tables.is_super_user(APP));
    assert_eq!((tables.acl_count(), tables.quotas().count()), (3, 4));
}

#[test]
fn the_number_of_super_users_is_limited() {
    let mut fixture = Fixture::new();
    (1..SUPER_USERS_MAX)
        .for_each(|number| drop(fixture.run(set_super_user(&format!("User:{number}"), true))));
    assert_eq!(fixture.refused(set_super_user(APP, true)), Code::LimitReached);
}
