//! The user, ACLs and login storms of `bench security`, on a node that the benchmark has started.

use super::parts::NodeUnderTest;
use crate::error::failed;
use crate::sys;
use flumen_client::blocking::RawConnection;
use flumen_client::{PasswordMechanism, Security, Settings};
use flumen_model::error::{Code, Error, Result};
use flumen_model::security::{
    Acl, CLUSTER_NAME, Operation, PatternType, Permission, ResourceType, ScramMechanism,
};
use flumen_wire::node::{AlterUserRequest, CreateAclsRequest};
use std::fmt;
use std::io::{self, Write};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

const USER: &str = "bench";
const ITERATIONS: u32 = 4096;
const ACLS_PER_REQUEST: usize = 1000;
/// Connection attempts per second.
const STORM_RATE: u32 = 1000;
/// Enough to reach that rate while the node delays each refusal by 100 ms.
const STORM_THREADS: u32 = 125;

/// Clients that connect as often as they can, up to a fixed rate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Storm {
    /// Each does a TLS handshake and a SCRAM login.
    Handshakes,
    /// Each does a TLS handshake and sends a wrong password by PLAIN, for which the node runs PBKDF2.
    WrongPasswords,
}

/// Creates the benchmark's user and the ACLs through `admin`, and returns `tls` with that user's login.
pub(super) fn add_user(admin: &mut RawConnection, tls: &Security, other_acls: usize) -> Result<Security> {
    let password = format!("{:032x}", u128::from_le_bytes(flumen_tls::random_bytes()));
    let salt: [u8; 16] = flumen_tls::random_bytes();
    let credential =
        flumen_sasl::credential_from_password(ScramMechanism::Sha256, password.as_bytes(), &salt, ITERATIONS);
    admin.call(&AlterUserRequest {
        name: USER.to_owned(),
        credentials: vec![credential],
        must_be_new: true,
    })?;
    let allow = |user: &str, resource_type, pattern_type, name: &str| Acl {
        resource_type,
        resource_name: name.to_owned(),
        pattern_type,
        principal: format!("User:{user}"),
        host: "*".to_owned(),
        operation: Operation::All,
        permission: Permission::Allow,
    };
    let mut acls = vec![
        allow(USER, ResourceType::Topic, PatternType::Prefixed, "bench-"),
        allow(USER, ResourceType::Cluster, PatternType::Literal, CLUSTER_NAME),
    ];
    acls.extend((0..other_acls).map(|number| {
        let pattern_type = if number % 2 == 0 { PatternType::Literal } else { PatternType::Prefixed };
        allow(
            &format!("other-{}", number % 100),
            ResourceType::Topic,
            pattern_type,
            &format!("bench-{number}"),
        )
    }));
    for acls in acls.chunks(ACLS_PER_REQUEST) {
        admin.call(&CreateAclsRequest { acls: acls.to_vec() })?;
    }
    Ok(tls.clone().with_password(USER, &password))
}

impl Storm {
    /// Makes one attempt. `security` has the user's correct password.
    pub(super) fn attempt(self, address: &str, security: &Security) -> Result<()> {
        let security = match self {
            Storm::Handshakes => security.clone(),
            Storm::WrongPasswords => {
                security.clone().with_password_using(PasswordMechanism::Plain, USER, "wrong")
            }
        };
        match (self, RawConnection::connect_secure(address, None, &Settings::default(), &security)) {
            (Storm::WrongPasswords, Ok(_)) => Err(Error::new(
                Code::InvalidRequest,
                "the node accepted a wrong password; this is a bug in the node",
            )),
            (Storm::Handshakes, Err(error)) if error.kind() == flumen_model::Kind::Invalid => Err(error),
            // The node may also shed or delay connections to protect itself.
            _ => Ok(()),
        }
    }

    /// Runs the storm until `over`, and warns if it was much weaker than intended.
    pub(super) fn run(self, subject: &NodeUnderTest, over: &AtomicBool) -> Result<()> {
        let began = Instant::now();
        let attempts: u32 = thread::scope(|scope| {
            let client = |number| scope.spawn(move || self.run_client(subject, began, number, over));
            let clients: Vec<_> = (0..STORM_THREADS).map(client).collect();
            clients
                .into_iter()
                .map(|one| one.join().expect("a panic of the storm ends the run"))
                .sum::<Result<_>>()
        })?;
        let rate = f64::from(attempts) / began.elapsed().as_secs_f64();
        if rate < f64::from(STORM_RATE) / 2.0 {
            let _ = writeln!(io::stderr(), "note: {self} reached only {rate:.0} a second");
        }
        Ok(())
    }

    /// Runs one of the storm's clients, and returns its number of attempts.
    fn run_client(
        self,
        subject: &NodeUnderTest,
        began: Instant,
        number: u32,
        over: &AtomicBool,
    ) -> Result<u32> {
        // The thread shares the CPU of the producer, whose latency must not include the storm's own CPU time.
        sys::run_only_when_idle().map_err(|e| failed("failed to schedule a storm thread", e))?;
        let mut attempts = 0;
        loop {
            let due = Duration::from_secs(1) * (attempts * STORM_THREADS + number) / STORM_RATE;
            thread::sleep(due.saturating_sub(began.elapsed()));
            if over.load(Ordering::Relaxed) {
                return Ok(attempts);
            }
            subject.node.attempt_login(self)?;
            attempts += 1;
        }
    }
}

impl fmt::Display for Storm {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let attempts = match self {
            Storm::Handshakes => "TLS handshakes with SCRAM logins",
            Storm::WrongPasswords => "wrong passwords",
        };
        write!(out, "a storm of {STORM_RATE} {attempts} a second")
    }
}
