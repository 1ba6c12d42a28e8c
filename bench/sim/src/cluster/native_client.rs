//! The shipped client core as a client of the simulated cluster.

use super::context::ClusterContext;
use super::{REQUEST_TIMEOUT, sim_node};
use crate::transport::{Driver, SharedEngine};
use flumen_client::Settings;
use flumen_client::core::session::Engine;
use std::rc::Rc;

impl ClusterContext {
    pub(super) fn client_settings(&self) -> Settings {
        Settings {
            seed: self.plan.seed,
            connect_timeout: REQUEST_TIMEOUT,
            request_timeout: REQUEST_TIMEOUT,
            delivery_timeout: 2 * REQUEST_TIMEOUT,
            ..Settings::default()
        }
    }

    pub(super) fn drive<E: Engine>(&self, mut engine: E) -> Rc<Driver<E>> {
        let servers = Vec::from_iter(self.used().map(|node| sim_node::native(node.number).to_string()));
        engine.session().set_servers(&servers.join(",").parse().expect("the addresses are valid"));
        Driver::start(&self.backend, SharedEngine::new(engine))
    }
}
