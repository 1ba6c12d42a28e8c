//! The users that another system names: a CA, an identity provider or a Kerberos realm. Its operators must not be
//! able to create a super user by choosing a name, so a setting of the node lists the names that may be one.

use super::failed;
use crate::session::{Identity, Proof};
use flumen_engine::security::SecurityTables;
use flumen_engine::security::principals::user_of;
use flumen_io::Mono;
use flumen_model::Result;

/// A setting that lists the names that may become a super user.
pub(crate) struct SuperUserList<'a> {
    pub(crate) setting: &'static str,
    pub(crate) names: &'a str,
    pub(crate) separator: char,
}

/// A user whose certificate, token or ticket is verified, and who is a super user only if that is intended.
pub struct ExternalUser {
    /// Its principal, with those of its groups.
    pub principals: String,
    /// The setting that would have to list it before it becomes a super user.
    unlisted_in: Option<&'static str>,
}

impl ExternalUser {
    /// A user whose principal is the very name that the operator would promote.
    pub(crate) fn unmapped(principals: String) -> ExternalUser {
        ExternalUser { principals, unlisted_in: None }
    }

    pub(crate) fn into_identity(self, expires: Option<Mono>) -> Identity {
        Identity {
            principals: self.principals,
            proof: Proof::External { unlisted_in: self.unlisted_in },
            expires,
        }
    }
}

impl SuperUserList<'_> {
    /// The user whom the other system calls `name`.
    ///
    /// # Errors
    /// `AuthenticationFailed` for a super user whose name is not listed.
    pub(crate) fn admit(
        &self,
        name: &str,
        principals: String,
        tables: &SecurityTables,
    ) -> Result<ExternalUser> {
        let is_listed = self.names.split(self.separator).any(|listed| listed.trim() == name);
        let user = user_of(&principals);
        if !is_listed && tables.is_super_user(user) {
            return Err(failed(&format!(
                "{name:.300?} would be the super user {user}; if that is intended, list it in {}",
                self.setting
            )));
        }
        Ok(ExternalUser { principals, unlisted_in: (!is_listed).then_some(self.setting) })
    }
}
