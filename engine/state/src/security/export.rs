//! The users and quotas that a standby's mirror may copy, as the changes that create them.

use super::{SecurityChange, SecurityTables};
use crate::metadata::Command;
use flumen_model::security::{QuotaName, principal_of};
use std::fmt::Write;

impl SecurityTables {
    /// One change for each user and each rate, except those of super users.
    pub fn users_and_quotas(&self) -> impl Iterator<Item = SecurityChange> {
        let users = self.users().map(|user| SecurityChange::AlterUser {
            name: user.name.clone(),
            upsert: user.credentials.clone(),
            delete: Vec::new(),
            must_be_new: true,
        });
        let quotas = self.quotas().map(|(entity, kind, rate)| SecurityChange::AlterQuota {
            entity: entity.clone(),
            rates: vec![(kind, Some(rate))],
        });
        users.chain(quotas).filter(|change| !self.concerns_super_user(change))
    }

    /// Whether a change is of a super user's credentials or quota.
    pub fn concerns_super_user(&self, change: &SecurityChange) -> bool {
        let name = match change {
            SecurityChange::AlterUser { name, .. } => name,
            SecurityChange::AlterQuota { entity, .. } if let Some(QuotaName::Named(name)) = &entity.user => {
                name
            }
            _ => return false,
        };
        self.is_super_user(&principal_of(name))
    }
}

impl SecurityChange {
    /// Its metadata command in hexadecimal.
    pub fn to_text(self) -> String {
        Command::Security(self).encode().iter().fold(String::new(), |mut text, byte| {
            let _ = write!(text, "{byte:02x}");
            text
        })
    }

    /// Reads an item of [`SecurityTables::users_and_quotas`]. The text is untrusted, so any other change is
    /// `None`.
    pub fn user_or_quota_from_text(text: &str) -> Option<SecurityChange> {
        let bytes = (0..text.len()).step_by(2).map(|at| u8::from_str_radix(text.get(at..at + 2)?, 16).ok());
        let Command::Security(change) = Command::decode(&bytes.collect::<Option<Vec<_>>>()?).ok()? else {
            return None;
        };
        let is_item = match &change {
            SecurityChange::AlterUser { delete, must_be_new, .. } => delete.is_empty() && *must_be_new,
            SecurityChange::AlterQuota { rates, .. } => matches!(rates[..], [(_, Some(_))]),
            _ => false,
        };
        is_item.then_some(change)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use flumen_model::security::{QuotaEntity, QuotaKind};

    #[test]
    fn a_source_can_send_only_users_and_quotas() {
        let entity = QuotaEntity { user: Some(QuotaName::Named("ann".into())), client_id: None };
        let quota = SecurityChange::AlterQuota { entity, rates: vec![(QuotaKind::ALL[0], Some(7))] };
        let text = quota.clone().to_text();
        assert_eq!(SecurityChange::user_or_quota_from_text(&text), Some(quota));
        let promotion = SecurityChange::SetSuperUser { principal: "User:ann".into(), is_super_user: true };
        for other in [&promotion.to_text(), &text[1..], "aé0", ""] {
            assert_eq!(SecurityChange::user_or_quota_from_text(other), None);
        }
    }
}
