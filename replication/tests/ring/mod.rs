//! The Raft simulator: whole Raft groups of real drivers under a seeded scheduler.
//!
//! Messages are lost, duplicated, reordered and misrouted, links are cut one way, and disks lose whole
//! journal groups. Replicas stall, crash at bad moments, restart, join, leave, change roles and lose their
//! disks permanently. An oracle checks every step, and afterwards the Raft group must heal. One seed gives
//! one run, which is a list of actions that can be printed and shrunk.
#![allow(dead_code, reason = "the tests and the command each use their own part")]

pub(crate) mod act;
pub(crate) mod game;
pub(crate) mod heal;
pub(crate) mod mode;
pub(crate) mod player;
pub(crate) mod run;
pub(crate) mod shrink;
pub(crate) mod staff;
