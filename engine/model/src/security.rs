//! The values that security is configured with: ACLs, SCRAM credentials, quotas and the security mode.
//! Numbers are Kafka's, and are used in all formats.

mod acl;
mod credential;
mod quota;

pub use acl::{Acl, AclFilter, Operation, PatternFilter, PatternType, Permission, ResourceType};
pub use credential::{ScramCredential, ScramMechanism};
pub use quota::{QuotaEntity, QuotaKind, QuotaName};

/// The principal of a client that has not logged in.
pub const ANONYMOUS: &str = "User:ANONYMOUS";
/// The principal of an ACL that applies to all users.
pub const ANY_PRINCIPAL: &str = "User:*";
/// The resource name or host of an ACL that applies to all resources or hosts.
pub const WILDCARD: &str = "*";
/// The name of the cluster resource.
pub const CLUSTER_NAME: &str = "kafka-cluster";
/// The name of the first super user.
pub const ADMIN: &str = "admin";

const USER_PREFIX: &str = "User:";

/// The principal of a SASL user name or a certificate subject.
pub fn principal_of(name: &str) -> String {
    format!("{USER_PREFIX}{name}")
}

/// The name in a principal, without its `User:` prefix.
pub fn name_of(principal: &str) -> &str {
    principal.trim_prefix(USER_PREFIX)
}

/// Declares an enum whose variants have a stable number and a name.
macro_rules! numbered {
    ($(#[$doc:meta])* $name:ident, $what:literal {
        $($(#[$variant_doc:meta])* $variant:ident = $number:literal, $text:literal;)*
    }) => {
        $(#[$doc])*
        #[derive(rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[repr(u8)]
        pub enum $name {
            $($(#[$variant_doc])* $variant = $number,)*
        }

        impl $name {
            /// All values, by number.
            pub const ALL: &'static [$name] = &[$($name::$variant,)*];

            /// The number on the wire and on disk.
            pub fn number(self) -> u8 {
                self as u8
            }

            /// Looks up a value by its number.
            pub fn from_number(number: u8) -> Option<$name> {
                $name::ALL.iter().copied().find(|value| value.number() == number)
            }

            /// The name in messages and on the command line.
            pub fn name(self) -> &'static str {
                match self {
                    $($name::$variant => $text,)*
                }
            }
        }

        impl std::fmt::Display for $name {
            fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                out.pad(self.name())
            }
        }

        /// Ignores case, hyphens and underscores.
        impl std::str::FromStr for $name {
            type Err = $crate::Error;

            fn from_str(text: &str) -> $crate::Result<$name> {
                let plain = |text: &str| text.replace(['-', '_'], "").to_ascii_lowercase();
                $name::ALL.iter().copied().find(|value| plain(value.name()) == plain(text)).ok_or_else(|| {
                    let message = format!("unknown {}; use one of {}", $what, [$($text),*].join(", "));
                    $crate::Error::new($crate::Code::InvalidRequest, message)
                })
            }
        }
    };
}
use numbered;

numbered! {
    /// What a cluster whose nodes run with `--security` requires of clients.
    SecurityMode, "security mode" {
        /// TLS and logins are optional, and ACLs are not checked.
        Off = 0, "off";
        /// Like `Off`, but the nodes record the clients that `Enforce` would refuse.
        Observe = 1, "observe";
        /// Clients need TLS and a login, and may do only what an ACL allows.
        Enforce = 2, "enforce";
    }
}

#[cfg(test)]
mod tests;
