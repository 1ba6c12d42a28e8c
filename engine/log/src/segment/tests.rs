//! Tests of the segments on the simulated machine. Each name states a guarantee.

mod bytes_on_disk;
mod corruption;
mod dir_syncs;
mod handle;
mod model;
mod recorder;
mod repair;
mod shortage;
mod support;
mod upkeep;
