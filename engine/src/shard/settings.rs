//! A shard's live settings: the node's configuration, with the overrides in the metadata.

use super::Shard;
use flumen_io::IoBackend;
use flumen_model::node::limits::Limits;
use flumen_model::node::live::{LIVE_SETTINGS, NodeSettings};
use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

pub(super) struct LiveSettings {
    configured: RefCell<Rc<NodeSettings>>,
    effective: RefCell<Rc<NodeSettings>>,
}

impl LiveSettings {
    pub(super) fn new(limits: &Limits) -> LiveSettings {
        let initial = RefCell::new(Rc::new(NodeSettings::of(limits.clone())));
        LiveSettings { configured: initial.clone(), effective: initial }
    }
}

impl<B: IoBackend> Shard<B> {
    /// The settings in effect now.
    pub fn live(&self) -> Rc<NodeSettings> {
        self.settings.effective.borrow().clone()
    }

    /// The settings without the overrides.
    pub fn configured(&self) -> Rc<NodeSettings> {
        self.settings.configured.borrow().clone()
    }

    /// Takes the node's current configuration.
    pub fn configure(&self, configured: &NodeSettings) {
        if *self.configured() != *configured {
            self.settings.configured.replace(Rc::new(configured.clone()));
            self.apply_settings();
        }
    }

    pub(super) fn apply_settings(&self) {
        let new = Rc::new(self.view.borrow().settings().over(self.node, &self.configured()));
        let old = self.settings.effective.replace(new.clone());
        self.log.set_rate_limits(&new.limits);
        self.drive.set_lag_min(Duration::from_millis(new.limits.slow_drive_ms_min));
        self.jobs.leaders.wake();
        self.stalls.threshold.set(Duration::from_millis(new.limits.stall_threshold_ms));
        if self.controller().is_some() && self.view.borrow().identity().is_some() {
            for setting in LIVE_SETTINGS.iter().filter(|setting| setting.get(&old) != setting.get(&new)) {
                tracing::info!(
                    key = setting.key,
                    old = setting.get(&old),
                    new = setting.get(&new),
                    "setting changed"
                );
            }
        }
    }
}
