//! The quota table, and Kafka's order of precedence among its entities.

use crate::metadata::paged::Paged;
use flumen_model::security::{QuotaEntity, QuotaKind, QuotaName};

/// The rates of one entity in bytes per second, by [`QuotaKind`]; 0 for none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Rates(pub(super) [u64; QuotaKind::ALL.len()]);

impl Rates {
    pub(super) fn get(&self, kind: QuotaKind) -> Option<u64> {
        Some(self.0[kind as usize]).filter(|rate| *rate > 0)
    }
}

/// A borrowed component of an entity, with the same order as the owned one.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Component<'a> {
    Absent,
    Default,
    Named(&'a str),
}

fn components(entity: &QuotaEntity) -> [Component<'_>; 2] {
    [&entity.user, &entity.client_id].map(|name| match name {
        None => Component::Absent,
        Some(QuotaName::Default) => Component::Default,
        Some(QuotaName::Named(name)) => Component::Named(name),
    })
}

/// The entities that have at least one rate.
pub(super) type Quotas = Paged<QuotaEntity, Rates>;

impl Quotas {
    /// The most specific entity that has a rate of this kind. The user takes precedence over the client id.
    pub(super) fn resolve(
        &self,
        kind: QuotaKind,
        user: &str,
        client_id: &str,
    ) -> Option<(&QuotaEntity, u64)> {
        let choices = |name| [Component::Named(name), Component::Default, Component::Absent];
        let mut candidates =
            choices(user).into_iter().flat_map(|user| choices(client_id).map(|client_id| [user, client_id]));
        candidates.find_map(|candidate| {
            let (entity, rates) = self.iter_from(|entity| components(entity) < candidate).next()?;
            Some((entity, rates.get(kind).filter(|_| components(entity) == candidate)?))
        })
    }

    /// The entities that name a user.
    pub(super) fn of_user(&self, user: &str) -> Vec<QuotaEntity> {
        let user = Component::Named(user);
        let entities = self.iter_from(|entity| components(entity)[0] < user).map(|(entity, _)| entity);
        entities.take_while(|entity| components(entity)[0] == user).cloned().collect()
    }
}
