//! `bench security`: a node with TLS, SCRAM and ACLs against a plaintext one, many ACLs against a few, and
//! produce latency while other clients log in.

use super::baseline::baselines;
use super::load::{BATCHES, LARGE, SINGLES};
use super::node::{OPEN, SINGLE, open, open_secured};
use super::read::RATE;
use crate::args::Common;
use crate::limit::{Base, Limit};
use crate::measure::figures::Figure;
use crate::plan::{Environment, Plan};
use crate::subject::parts::LoadMode;
use crate::subject::{Nodes, Storm, needs_own_node};
use flumen_model::error::Result;
use std::sync::Arc;

const MANY_ACLS: usize = 10_000;

/// The plan of `bench security`.
pub fn plan(environment: &Environment, common: &Common, nodes: &Arc<dyn Nodes>) -> Result<Plan> {
    if common.server.is_some() {
        return Err(needs_own_node());
    }
    let files = environment.testbed.path().join("security");
    nodes.init_security(&files)?;
    let plain = open(environment, common, nodes)?;
    let secured = open_secured("secured", &files, 0, environment, common, nodes)?;
    let many_acls = open_secured("acls", &files, MANY_ACLS, environment, common, nodes)?;
    let mut parts = baselines(environment);
    parts.extend([
        plain.produce("ack_plain", SINGLE, LoadMode::Window),
        secured.produce("ack_tls", SINGLE, LoadMode::Window),
        many_acls.produce("ack_acls", SINGLE, LoadMode::Window),
        plain.produce("batches_plain", BATCHES, LoadMode::Window),
        secured.produce("batches_tls", BATCHES, LoadMode::Window),
        plain.produce("large_plain", LARGE, LoadMode::Window),
        secured.produce("large_tls", LARGE, LoadMode::Window),
        // Single records have the most authorization checks per second.
        secured.produce("singles_tls", SINGLES, LoadMode::Window),
        many_acls.produce("singles_acls", SINGLES, LoadMode::Window),
        secured.produce("no_storm", OPEN, LoadMode::Rate(RATE)),
        secured.produce("handshakes", OPEN, LoadMode::RateDuringStorm(RATE, Storm::Handshakes)),
        secured.produce_beside(
            &many_acls,
            "handshakes_control",
            OPEN,
            LoadMode::RateDuringStorm(RATE, Storm::Handshakes),
        ),
        secured.produce("wrong_passwords", OPEN, LoadMode::RateDuringStorm(RATE, Storm::WrongPasswords)),
    ]);
    Ok(Plan {
        bench: "security",
        durability: secured.node.durability(),
        parts,
        result: "ack_tls".to_owned(),
        baseline: "baseline".to_owned(),
        backend_baseline: "backend_baseline".to_owned(),
        limits: vec![
            Limit::at_most("ack_tls", Figure::P50, 1.15, "ack_plain"),
            Limit::at_least("batches_tls", Figure::Records, 0.7, vec![Base::Part("batches_plain")]),
            Limit::at_least("large_tls", Figure::Bytes, 0.7, vec![Base::Part("large_plain")]),
            Limit::at_most("ack_acls", Figure::P50, 1.02, "ack_tls"),
            Limit::at_least("singles_acls", Figure::Records, 0.98, vec![Base::Part("singles_tls")]),
            Limit::at_most("handshakes", Figure::P99, 2.0, "no_storm"),
            Limit::at_most("wrong_passwords", Figure::P99, 2.0, "no_storm"),
        ],
    })
}
