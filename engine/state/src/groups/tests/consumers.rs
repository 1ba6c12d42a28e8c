//! Groups whose partitions the coordinator shares (KIP-848): what each member is told, rule by rule, and a ring of random members.

mod admins;
mod groups;
mod migration;
mod patterns;
mod rig;
mod ring;
mod statics;
