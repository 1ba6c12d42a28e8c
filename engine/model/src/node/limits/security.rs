//! Limits of the users, ACLs and quotas in the cluster metadata. Every replica applies them, so they are part
//! of the format.

/// The most users with a password.
pub const USERS_MAX: usize = 10_000;
/// The longest name of a user with a password.
pub const USER_NAME_BYTES_MAX: usize = 255;
/// The most super users.
pub const SUPER_USERS_MAX: usize = 1_000;
/// The most ACLs.
pub const ACLS_MAX: usize = 100_000;
/// The most ACLs that one request creates or deletes, as in Kafka.
pub const ACLS_PER_CHANGE_MAX: usize = 10_000;
/// The most entities with a quota.
pub const QUOTAS_MAX: usize = 10_000;
/// The most bytes of users, super users, ACLs and quotas together. They are part of every metadata snapshot.
/// A user takes about 300 bytes, and an ACL about 60.
pub const SECURITY_BYTES_MAX: usize = 8 * 1024 * 1024;
