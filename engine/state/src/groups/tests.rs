//! Tests of consumer groups: the rules of Kafka's protocols one by one, and randomized members checked
//! against invariants.

mod commits;
mod consumers;
mod events;
mod node;
mod randomized;
mod rebalance;
mod sessions;
mod static_members;
