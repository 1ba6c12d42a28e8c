//! The encoding of security commands, and of the security tables in a metadata snapshot. The crate's
//! `FORMAT.md` has the layouts.

use super::change::{check_entity, check_super_user, check_user};
use super::quotas::Rates;
use super::{SecurityChange, SecurityTables, User};
use crate::metadata::flat::{Reader, put_count, put_list, put_string};
use bytes::{BufMut, BytesMut};
use flumen_model::Result;
use flumen_model::security::{
    Acl, AclFilter, Operation, PatternFilter, PatternType, Permission, QuotaEntity, QuotaKind, QuotaName,
    ResourceType, ScramCredential, ScramMechanism, SecurityMode,
};
use std::ops::RangeInclusive;

/// The metadata command kinds of [`SecurityChange`].
pub(crate) const COMMAND_KINDS: RangeInclusive<u16> = 26..=33;

/// The size of a count or length.
const COUNT_BYTES: usize = size_of::<u32>();
/// Kafka's numbers for a filter field that selects any value, and for [`PatternFilter::Match`].
const ANY: u8 = 1;
const MATCH: u8 = 2;

impl SecurityChange {
    pub(crate) fn kind(&self) -> u16 {
        match self {
            SecurityChange::Init { .. } => 26,
            SecurityChange::SetMode(_) => 27,
            SecurityChange::AlterUser { .. } => 28,
            SecurityChange::DeleteUser { .. } => 29,
            SecurityChange::SetSuperUser { .. } => 30,
            SecurityChange::CreateAcls(_) => 31,
            SecurityChange::DeleteAcls(_) => 32,
            SecurityChange::AlterQuota { .. } => 33,
        }
    }

    pub(crate) fn put(&self, out: &mut BytesMut) {
        match self {
            SecurityChange::Init { mode, secret, admin, credentials } => {
                out.put_u8(mode.number());
                out.put_slice(secret);
                put_string(out, admin);
                put_list(out, credentials, put_credential);
            }
            SecurityChange::SetMode(mode) => out.put_u8(mode.number()),
            SecurityChange::AlterUser { name, upsert, delete, must_be_new } => {
                put_string(out, name);
                put_list(out, upsert, put_credential);
                put_list(out, delete, |out, mechanism| out.put_u8(mechanism.number()));
                out.put_u8((*must_be_new).into());
            }
            SecurityChange::DeleteUser { name } => put_string(out, name),
            SecurityChange::SetSuperUser { principal, is_super_user } => {
                put_string(out, principal);
                out.put_u8((*is_super_user).into());
            }
            SecurityChange::CreateAcls(acls) => put_list(out, acls, put_acl),
            SecurityChange::DeleteAcls(filter) => put_filter(out, filter),
            SecurityChange::AlterQuota { entity, rates } => {
                put_entity(out, entity);
                put_list(out, rates, |out, (kind, rate)| {
                    out.put_slice(&[kind.number(), rate.is_some().into()]);
                    rate.iter().for_each(|rate| out.put_u64_le(*rate));
                });
            }
        }
    }

    pub(crate) fn read(reader: &mut Reader<'_>, kind: u16) -> Result<SecurityChange> {
        Ok(match kind {
            26 => SecurityChange::Init {
                mode: read_enum(reader, SecurityMode::from_number)?,
                secret: *reader.fixed::<[u8; 32]>()?,
                admin: read_string(reader)?,
                credentials: reader.list(read_credential)?,
            },
            27 => SecurityChange::SetMode(read_enum(reader, SecurityMode::from_number)?),
            28 => SecurityChange::AlterUser {
                name: read_string(reader)?,
                upsert: reader.list(read_credential)?,
                delete: reader.list(|reader| read_enum(reader, ScramMechanism::from_number))?,
                must_be_new: read_bool(reader)?,
            },
            29 => SecurityChange::DeleteUser { name: read_string(reader)? },
            30 => SecurityChange::SetSuperUser {
                principal: read_string(reader)?,
                is_super_user: read_bool(reader)?,
            },
            31 => SecurityChange::CreateAcls(reader.list(read_acl)?),
            32 => SecurityChange::DeleteAcls(read_filter(reader)?),
            33 => SecurityChange::AlterQuota {
                entity: read_entity(reader)?,
                rates: reader.list(|reader| {
                    Ok((read_enum(reader, QuotaKind::from_number)?, read_option(reader, Reader::u64)?))
                })?,
            },
            _ => return Err(reader.unsupported(kind, 1)),
        })
    }
}

/// The mode of tables that hold only quotas.
const UNINITIALIZED: u8 = 255;

impl SecurityTables {
    /// Appends the tables to a snapshot, if they were ever changed.
    pub(crate) fn put(&self, out: &mut BytesMut) {
        if self.feature() == 0 {
            return;
        }
        out.reserve(self.bytes);
        out.put_u64_le(self.version);
        out.put_u8(self.mode.map_or(UNINITIALIZED, SecurityMode::number));
        out.put_slice(&self.secret);
        put_count(out, self.users.len());
        for user in self.users() {
            put_string(out, &user.name);
            out.put_u64_le(user.id);
            put_list(out, &user.credentials, put_credential);
        }
        put_count(out, self.super_users.len());
        self.super_users().for_each(|principal| put_string(out, principal));
        put_count(out, self.acls.len());
        self.acls(&AclFilter::default()).for_each(|acl| put_acl(out, acl));
        put_count(out, self.quotas.len());
        for (entity, rates) in self.quotas.iter() {
            put_entity(out, entity);
            rates.0.iter().for_each(|rate| out.put_u64_le(*rate));
        }
    }

    /// Reads the tables from a snapshot, and rejects any that no sequence of changes can produce.
    pub(crate) fn read(reader: &mut Reader<'_>) -> Result<SecurityTables> {
        let mut tables = SecurityTables {
            version: reader.u64()?,
            mode: read_enum(reader, |number| {
                if number == UNINITIALIZED { Some(None) } else { SecurityMode::from_number(number).map(Some) }
            })?,
            secret: *reader.fixed::<[u8; 32]>()?,
            ..SecurityTables::default()
        };
        let require = |reader: &Reader<'_>, is_valid: bool, row: &str| match is_valid {
            true => Ok(()),
            false => Err(reader.malformed(&format!("{row} is invalid or out of order"))),
        };
        for _ in 0..reader.count(1)? {
            let name = read_string(reader)?;
            let id = reader.u64()?;
            let user = User { name, id, credentials: reader.list(read_credential)? };
            let is_valid = check_user(&user.name, &user.credentials, &[]).is_ok()
                && user.credentials.is_sorted_by_key(|credential| credential.mechanism)
                && (1..=tables.version).contains(&id);
            require(reader, is_valid && tables.users.last_key() < Some(&user.name), "a user")?;
            tables.add_user(user);
        }
        for _ in 0..reader.count(1)? {
            let principal = read_string(reader)?;
            let is_next = tables.super_users.last_key() < Some(&principal);
            require(reader, is_next && check_super_user(&principal).is_ok(), "a super user")?;
            tables.set_super_user(&principal, true);
        }
        for _ in 0..reader.count(1)? {
            let acl = read_acl(reader)?;
            let is_valid = acl.validate().is_ok() && tables.add_acl(acl.clone());
            require(reader, is_valid && tables.acls.last() == Some(&acl), "an ACL")?;
        }
        for _ in 0..reader.count(1)? {
            let entity = read_entity(reader)?;
            let rates = Rates([reader.u64()?, reader.u64()?]);
            let is_valid = check_entity(&entity).is_ok() && rates != Rates::default();
            require(reader, is_valid && tables.quotas.last_key() < Some(&entity), "a quota")?;
            tables.set_rates(&entity, rates);
        }
        match tables.check_invariants() {
            Ok(()) => Ok(tables),
            Err(_) => Err(reader.malformed("its security tables are too large, or lack a super user")),
        }
    }
}

pub(super) fn user_bytes(user: &User) -> usize {
    let credential_bytes = |ScramCredential { salt, stored_key, server_key, .. }: &ScramCredential| {
        1 + size_of::<u32>() + 3 * COUNT_BYTES + salt.len() + stored_key.len() + server_key.len()
    };
    let credentials: usize = user.credentials.iter().map(credential_bytes).sum();
    2 * COUNT_BYTES + user.name.len() + size_of::<u64>() + credentials
}

pub(super) fn super_user_bytes(principal: &str) -> usize {
    COUNT_BYTES + principal.len()
}

pub(super) fn acl_bytes(acl: &Acl) -> usize {
    4 + 3 * COUNT_BYTES + acl.resource_name.len() + acl.principal.len() + acl.host.len()
}

pub(super) fn quota_bytes(entity: &QuotaEntity) -> usize {
    let name_bytes = |name: &Option<QuotaName>| match name {
        Some(QuotaName::Named(name)) => 1 + COUNT_BYTES + name.len(),
        _ => 1,
    };
    name_bytes(&entity.user) + name_bytes(&entity.client_id) + size_of::<Rates>()
}

fn put_credential(out: &mut BytesMut, credential: &ScramCredential) {
    out.put_u8(credential.mechanism.number());
    out.put_u32_le(credential.iterations);
    for bytes in [&credential.salt, &credential.stored_key, &credential.server_key] {
        put_count(out, bytes.len());
        out.put_slice(bytes);
    }
}

fn read_credential(reader: &mut Reader<'_>) -> Result<ScramCredential> {
    let read_bytes = |reader: &mut Reader<'_>| {
        let len = reader.count(1)?;
        reader.bytes(len).map(<[u8]>::to_vec)
    };
    Ok(ScramCredential {
        mechanism: read_enum(reader, ScramMechanism::from_number)?,
        iterations: reader.u32()?,
        salt: read_bytes(reader)?,
        stored_key: read_bytes(reader)?,
        server_key: read_bytes(reader)?,
    })
}

fn put_acl(out: &mut BytesMut, acl: &Acl) {
    out.put_slice(&[
        acl.resource_type.number(),
        acl.pattern_type.number(),
        acl.operation.number(),
        acl.permission.number(),
    ]);
    [&acl.resource_name, &acl.principal, &acl.host].into_iter().for_each(|text| put_string(out, text));
}

fn read_acl(reader: &mut Reader<'_>) -> Result<Acl> {
    Ok(Acl {
        resource_type: read_enum(reader, ResourceType::from_number)?,
        pattern_type: read_enum(reader, PatternType::from_number)?,
        operation: read_enum(reader, Operation::from_number)?,
        permission: read_enum(reader, Permission::from_number)?,
        resource_name: read_string(reader)?,
        principal: read_string(reader)?,
        host: read_string(reader)?,
    })
}

fn put_filter(out: &mut BytesMut, filter: &AclFilter) {
    out.put_slice(&[
        filter.resource_type.map_or(ANY, ResourceType::number),
        match filter.pattern {
            PatternFilter::Any => ANY,
            PatternFilter::Match => MATCH,
            PatternFilter::Exact(pattern_type) => pattern_type.number(),
        },
        filter.operation.map_or(ANY, Operation::number),
        filter.permission.map_or(ANY, Permission::number),
    ]);
    for text in [&filter.resource_name, &filter.principal, &filter.host] {
        out.put_u8(text.is_some().into());
        text.iter().for_each(|text| put_string(out, text));
    }
}

fn read_filter(reader: &mut Reader<'_>) -> Result<AclFilter> {
    fn read_or_any<T>(reader: &mut Reader<'_>, from_number: fn(u8) -> Option<T>) -> Result<Option<T>> {
        read_enum(reader, |number| if number == ANY { Some(None) } else { from_number(number).map(Some) })
    }
    Ok(AclFilter {
        resource_type: read_or_any(reader, ResourceType::from_number)?,
        pattern: read_enum(reader, |number| match number {
            ANY => Some(PatternFilter::Any),
            MATCH => Some(PatternFilter::Match),
            _ => PatternType::from_number(number).map(PatternFilter::Exact),
        })?,
        operation: read_or_any(reader, Operation::from_number)?,
        permission: read_or_any(reader, Permission::from_number)?,
        resource_name: read_option(reader, read_string)?,
        principal: read_option(reader, read_string)?,
        host: read_option(reader, read_string)?,
    })
}

fn put_entity(out: &mut BytesMut, entity: &QuotaEntity) {
    for name in [&entity.user, &entity.client_id] {
        match name {
            None => out.put_u8(0),
            Some(QuotaName::Default) => out.put_u8(1),
            Some(QuotaName::Named(name)) => {
                out.put_u8(2);
                put_string(out, name);
            }
        }
    }
}

fn read_entity(reader: &mut Reader<'_>) -> Result<QuotaEntity> {
    let mut read_name = || match reader.u8()? {
        0 => Ok(None),
        1 => Ok(Some(QuotaName::Default)),
        2 => read_string(reader).map(|name| Some(QuotaName::Named(name))),
        _ => Err(reader.malformed("a quota entity has an unknown tag")),
    };
    Ok(QuotaEntity { user: read_name()?, client_id: read_name()? })
}

fn read_enum<T>(reader: &mut Reader<'_>, from_number: impl Fn(u8) -> Option<T>) -> Result<T> {
    from_number(reader.u8()?).ok_or_else(|| reader.malformed("a security field has an unknown value"))
}

fn read_bool(reader: &mut Reader<'_>) -> Result<bool> {
    read_enum(reader, |number| (number < 2).then_some(number == 1))
}

fn read_option<'a, T>(
    reader: &mut Reader<'a>,
    read: impl Fn(&mut Reader<'a>) -> Result<T>,
) -> Result<Option<T>> {
    read_bool(reader)?.then(|| read(reader)).transpose()
}

fn read_string(reader: &mut Reader<'_>) -> Result<String> {
    reader.string().map(str::to_owned)
}
