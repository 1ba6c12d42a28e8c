//! Tests of consumer-protocol groups (KIP-848): the response to each heartbeat, rule by rule, and a
//! randomized simulation.

mod admins;
mod events;
mod groups;
mod migration;
mod patterns;
mod rig;
mod ring;
mod statics;
