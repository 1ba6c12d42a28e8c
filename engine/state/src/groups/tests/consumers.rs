//! Tests of consumer-protocol groups (KIP-848): the response to each heartbeat, rule by rule, and a
//! randomized simulation.

mod admin;
mod events;
mod fixture;
mod groups;
mod migration;
mod patterns;
mod randomized;
mod rights;
mod static_members;
