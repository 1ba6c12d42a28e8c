//! Tests of the security tables, through the commands of the metadata state machine.

mod acls;
mod bytes;
mod quotas;
mod users;

use super::*;
use crate::metadata::{Command, Init, Metadata, Outcome};
use flumen_model::node::features::Feature;
use flumen_model::security::{PatternType, Permission, QuotaName};
use flumen_model::{Code, Result, UnixMillis};
use uuid::Uuid;

const APP: &str = "User:app";
const HOST: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(10, 0, 0, 1));

fn credential(mechanism: ScramMechanism, fill: u8) -> ScramCredential {
    let key = vec![fill; mechanism.key_bytes()];
    ScramCredential {
        mechanism,
        iterations: 4096,
        salt: vec![fill; 2],
        stored_key: key.clone(),
        server_key: key,
    }
}

/// The initialization of an enforcing cluster.
pub(crate) fn init(admin: &str, secret: u8) -> SecurityChange {
    let credentials = vec![credential(ScramMechanism::Sha256, 0xaa)];
    SecurityChange::Init {
        mode: SecurityMode::Enforce,
        secret: [secret; 32],
        admin: admin.into(),
        credentials,
    }
}

fn alter_user(name: &str, upsert: &[ScramMechanism], delete: &[ScramMechanism]) -> SecurityChange {
    let upsert = upsert.iter().map(|mechanism| credential(*mechanism, 0xbb)).collect();
    SecurityChange::AlterUser { name: name.into(), upsert, delete: delete.to_vec(), must_be_new: false }
}

fn add_user(name: &str) -> SecurityChange {
    alter_user(name, &[ScramMechanism::Sha256], &[])
}

fn set_super_user(principal: &str, is_super_user: bool) -> SecurityChange {
    SecurityChange::SetSuperUser { principal: principal.into(), is_super_user }
}

fn allow(operation: Operation, topic: &str) -> Acl {
    Acl::allow(APP, operation, ResourceType::Topic, topic)
}

fn deny(acl: Acl) -> Acl {
    Acl { permission: Permission::Deny, ..acl }
}

fn prefixed(acl: Acl) -> Acl {
    Acl { pattern_type: PatternType::Prefixed, ..acl }
}

/// An entity whose components are absent (`-`), the default (`*`), or named.
fn entity(user: &str, client_id: &str) -> QuotaEntity {
    let component = |text: &str| match text {
        "-" => None,
        "*" => Some(QuotaName::Default),
        name => Some(QuotaName::Named(name.into())),
    };
    QuotaEntity { user: component(user), client_id: component(client_id) }
}

fn set_quota(entity: QuotaEntity, kind: QuotaKind, rate: Option<u64>) -> SecurityChange {
    SecurityChange::AlterQuota { entity, rates: vec![(kind, rate)] }
}

struct Fixture(Metadata);

impl Fixture {
    /// A standalone node without security.
    fn unsecured() -> Fixture {
        let mut fixture = Fixture(Metadata::new());
        let init = Init::fresh(Uuid::from_u128(1), Uuid::from_u128(2), 1, 0, UnixMillis(3));
        fixture.command(&Command::Init(init)).unwrap();
        fixture
    }

    fn new() -> Fixture {
        let mut fixture = Fixture::unsecured();
        fixture.run(init("admin", 0xcc));
        fixture
    }

    fn with_acls(acls: impl IntoIterator<Item = Acl>) -> Fixture {
        let mut fixture = Fixture::new();
        fixture.run(SecurityChange::CreateAcls(acls.into_iter().collect()));
        fixture
    }

    fn command(&mut self, command: &Command) -> Result<Outcome> {
        self.0.apply(self.0.applied() + 1, &command.encode())
    }

    fn run(&mut self, change: SecurityChange) -> Outcome {
        self.command(&Command::Security(change)).unwrap()
    }

    fn refused(&mut self, change: SecurityChange) -> Code {
        let before = self.tables();
        let code = self.command(&Command::Security(change)).unwrap_err().code;
        assert!(Arc::ptr_eq(&before, &self.tables()), "a rejected change has no effect");
        code
    }

    fn tables(&self) -> Arc<SecurityTables> {
        self.0.view().security().clone()
    }

    fn may(&self, operation: Operation, topic: &str) -> bool {
        self.tables().allows(APP, HOST, operation, ResourceType::Topic, topic)
    }
}

#[test]
fn only_the_first_initialization_takes_effect() {
    let mut fixture = Fixture::unsecured();
    assert_eq!(fixture.tables().mode(), None);
    assert_eq!(fixture.refused(add_user("app")), Code::NotReady);
    assert_eq!(fixture.refused(init("", 1)), Code::InvalidCredential);
    fixture.run(init("admin", 1));
    fixture.run(SecurityChange::SetMode(SecurityMode::Off));
    assert_eq!(fixture.run(init("other", 2)), Outcome::Unchanged);
    let tables = fixture.tables();
    assert_eq!((tables.mode(), tables.secret()), (Some(SecurityMode::Off), &[1; 32]));
    assert_eq!(Vec::from_iter(tables.super_users()), ["User:admin"]);
    assert_eq!(fixture.0.view().features(), Feature::Security.bit());
}

#[test]
fn the_version_grows_only_with_effective_security_changes() {
    let mut fixture = Fixture::new();
    let changes = [
        SecurityChange::SetMode(SecurityMode::Observe),
        add_user("app"),
        set_super_user(APP, true),
        SecurityChange::CreateAcls(vec![allow(Operation::Read, "a"); 2]),
        SecurityChange::DeleteAcls(AclFilter::default()),
        set_quota(entity("app", "-"), QuotaKind::Fetch, Some(1)),
    ];
    for (version, change) in (2..).zip(changes) {
        let before = fixture.0.view();
        fixture.run(change.clone());
        assert_eq!(fixture.run(change), Outcome::Unchanged);
        fixture.command(&Command::AllocateProducers { count: 1 }).unwrap();
        assert_eq!(fixture.tables().version(), version);
        assert_eq!(fixture.0.view().version(), before.version() + 1, "the shards receive a new view");
        assert_eq!(before.security().version(), version - 1, "an older view never changes");
    }
}

#[test]
fn debug_output_has_no_secret() {
    let text =
        format!("{:?} {:?} {:?}", Command::Security(init("admin", 0xcc)), add_user("app"), Fixture::new().0);
    assert!(text.contains("admin") && text.contains("4096"), "{text}");
    assert!([0xaa, 0xbb, 0xcc].iter().all(|byte| !text.contains(&format!("{byte}, {byte}"))), "{text}");
}
