//! DescribeClientQuotas and AlterClientQuotas (KIP-546). Only byte rates by user and client id exist; setting
//! any other quota is an error, since it would not be enforced.

use super::{outcome, text};
use crate::context::RequestContext;
use bytes::Bytes;
use flumen_engine::security::SecurityChange;
use flumen_io::IoBackend;
use flumen_kafka::messages::alter_client_quotas_request::{EntityData, OpData};
use flumen_kafka::messages::describe_client_quotas_request::ComponentData;
use flumen_kafka::messages::{
    AlterClientQuotasRequest, AlterClientQuotasResponse, DescribeClientQuotasRequest,
    DescribeClientQuotasResponse, alter_client_quotas_response as altered,
    describe_client_quotas_response as described,
};
use flumen_kafka::{EncodedList, Header, StrBytes, encode_reply};
use flumen_model::security::{QuotaEntity, QuotaKind, QuotaName};
use flumen_model::{Code, Error, Result};
use std::collections::{BTreeMap, BTreeSet};

/// Kafka's entity types.
const USER: &str = "user";
const CLIENT_ID: &str = "client-id";
const IP: &str = "ip";
/// The match types of a filter's component.
const EXACT: i8 = 0;
const DEFAULT: i8 = 1;
const ANY: i8 = 2;
/// The maximum length of client-supplied text in an error message.
const QUOTED_CHARS_MAX: usize = 64;

/// The filter of a DescribeClientQuotas request.
struct Filter<'a> {
    /// The entity types that must be present, each with its name, or `None` for any name.
    components: BTreeMap<&'a str, Option<QuotaName>>,
    /// Whether no other entity type may be present.
    is_strict: bool,
}

pub(super) async fn describe_quotas<B: IoBackend>(
    context: &RequestContext<B>,
    request: DescribeClientQuotasRequest,
    header: Header,
) -> Result<Vec<Bytes>> {
    let filter = authorize_quota_admin(context, header).and_then(|()| Filter::of(&request));
    let (code, message) = outcome(header.api, &filter);
    let response = DescribeClientQuotasResponse::default().with_error_code(code).with_error_message(message);
    let Ok(filter) = filter else { return Ok(vec![encode_reply(header, &response)?]) };
    let view = context.view();
    let mut by_entity = BTreeMap::<&QuotaEntity, Vec<_>>::new();
    for (done, (entity, kind, rate)) in view.security().quotas().enumerate() {
        if filter.matches(entity) {
            let value = described::ValueData::default().with_key(text(kind.name())).with_value(rate as f64);
            by_entity.entry(entity).or_default().push(value);
        }
        context.pace(done).await;
    }
    let mut entries = EncodedList::new(header);
    for (entity, values) in by_entity {
        let entity = components_of(entity).map(|(entity_type, name)| {
            let name = if let QuotaName::Named(name) = name { Some(text(name)) } else { None };
            described::EntityData::default().with_entity_type(text(entity_type)).with_entity_name(name)
        });
        let entry = described::EntryData::default().with_entity(entity.collect()).with_values(values);
        context.push(&mut entries, entry).await;
    }
    entries.finish(|entries| response.clone().with_entries(Some(entries)))
}

pub(super) async fn alter_quotas<B: IoBackend>(
    context: &RequestContext<B>,
    request: AlterClientQuotasRequest,
    header: Header,
) -> Result<Vec<Bytes>> {
    let authorized = authorize_quota_admin(context, header);
    let mut entries = EncodedList::new(header);
    let mut seen = BTreeSet::new();
    for entry in request.entries {
        let change = authorized.clone().and_then(|()| {
            let entity = entity_of(&entry.entity)?;
            if !seen.insert(entity.clone()) {
                return Err(invalid("the request names the entity more than once"));
            }
            let change = SecurityChange::AlterQuota { entity, rates: rates_of(&entry.ops)? };
            change.check().map(|()| change)
        });
        let result = match change {
            Ok(change) if !request.validate_only => {
                context.access.change_security(context.router(), change).await.map(drop)
            }
            change => change.map(drop),
        };
        let (code, message) = outcome(header.api, &result);
        let entity = entry.entity.into_iter().map(|part| {
            altered::EntityData::default()
                .with_entity_type(part.entity_type)
                .with_entity_name(part.entity_name)
        });
        let entry = altered::EntryData::default().with_error_code(code).with_error_message(message);
        context.push(&mut entries, entry.with_entity(entity.collect())).await;
    }
    entries.finish(|entries| AlterClientQuotasResponse::default().with_entries(entries))
}

/// Kafka has no error code for disabled quotas. Clients raise this one themselves when a broker lacks the
/// API.
fn authorize_quota_admin<B: IoBackend>(context: &RequestContext<B>, header: Header) -> Result<()> {
    match context.access.is_enabled() {
        true => context.authorize_cluster(header.api),
        false if context.access.has_open_quotas() => Ok(()),
        false => Err(Error::new(
            Code::Unsupported,
            "the cluster has security, but this node does not; manage quotas on another node",
        )),
    }
}

impl Filter<'_> {
    fn of(request: &DescribeClientQuotasRequest) -> Result<Filter<'_>> {
        let mut components = BTreeMap::new();
        for ComponentData { entity_type, match_type, _match: name, .. } in &request.components {
            match entity_type.as_str() {
                USER | CLIENT_ID | IP => {}
                "" => return Err(invalid("the filter has an empty entity type")),
                other => return Err(Error::new(Code::Unsupported, unknown_entity_type(other))),
            }
            let name = match (*match_type, name) {
                (EXACT, Some(_)) | (DEFAULT, None) => Some(quota_name(name)),
                (ANY, None) => None,
                _ => return Err(invalid("the match type must be 0 with a name, or 1 or 2 without one")),
            };
            if components.insert(entity_type.as_str(), name).is_some() {
                return Err(invalid("the filter names an entity type more than once"));
            }
        }
        if components.contains_key(IP) && components.len() > 1 {
            return Err(invalid("the entity type ip cannot be combined with others"));
        }
        Ok(Filter { components, is_strict: request.strict })
    }

    fn matches(&self, entity: &QuotaEntity) -> bool {
        let is_selected = |(entity_type, name): &(&str, &QuotaName)| {
            self.components
                .get(entity_type)
                .is_some_and(|wanted| wanted.as_ref().is_none_or(|wanted| wanted == *name))
        };
        let selected = components_of(entity).filter(is_selected).count();
        selected == self.components.len() && (!self.is_strict || selected == components_of(entity).count())
    }
}

fn components_of(entity: &QuotaEntity) -> impl Iterator<Item = (&'static str, &QuotaName)> {
    let components = [(USER, &entity.user), (CLIENT_ID, &entity.client_id)];
    components.into_iter().filter_map(|(entity_type, name)| Some((entity_type, name.as_ref()?)))
}

/// A null name is the default.
fn quota_name(name: &Option<StrBytes>) -> QuotaName {
    name.as_ref().map_or(QuotaName::Default, |name| QuotaName::Named(name.as_str().to_owned()))
}

fn entity_of(components: &[EntityData]) -> Result<QuotaEntity> {
    let mut entity = QuotaEntity { user: None, client_id: None };
    for component in components {
        let name = match component.entity_type.as_str() {
            USER => &mut entity.user,
            CLIENT_ID => &mut entity.client_id,
            other => return Err(invalid(unknown_entity_type(other))),
        };
        if name.replace(quota_name(&component.entity_name)).is_some() {
            return Err(invalid("the entity names an entity type more than once"));
        }
    }
    Ok(entity)
}

/// The rates to set or remove. As in Kafka, removing a quota that is not set is no error, whatever its key
/// is.
fn rates_of(operations: &[OpData]) -> Result<Vec<(QuotaKind, Option<u64>)>> {
    let mut rates = BTreeMap::new();
    for OpData { key, value, remove, .. } in operations {
        let Some(kind) = QuotaKind::ALL.iter().copied().find(|kind| kind.name() == key.as_str()) else {
            if *remove {
                continue;
            }
            let produce = QuotaKind::Produce;
            let fetch = QuotaKind::Fetch;
            return Err(invalid(format!(
                "the quota {} is not supported; use {produce} or {fetch}",
                quoted(key)
            )));
        };
        let is_rate = (1.0..=i64::MAX as f64).contains(value) && value.fract() == 0.0;
        if !is_rate && !remove {
            return Err(invalid(format!("{kind} must be a positive whole number of bytes per second")));
        }
        if rates.insert(kind, (!remove).then_some(*value as u64)).is_some() {
            return Err(invalid(format!("the request names {kind} more than once for the entity")));
        }
    }
    Ok(rates.into_iter().collect())
}

fn unknown_entity_type(entity_type: &str) -> String {
    format!(
        "quotas by {} are not supported; use the entity types {USER} and {CLIENT_ID}",
        quoted(entity_type)
    )
}

fn quoted(text: &str) -> String {
    format!("{:?}", text.chars().take(QUOTED_CHARS_MAX).collect::<String>())
}

fn invalid(message: impl Into<String>) -> Error {
    Error::new(Code::InvalidRequest, message.into())
}
