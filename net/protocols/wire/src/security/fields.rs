//! The encoding of the security types of `flumen-model`.

use crate::fields::{Field, Reader, malformed, number};
use bytes::BytesMut;
use flumen_model::Result;
use flumen_model::security::*;

/// Encodes enums as their numbers.
macro_rules! numbered {
    ($($name:ident, $what:literal;)*) => {
        number! {$(
            $name = u8, |own: &$name| own.number(), |wire: u8| {
                $name::from_number(wire).ok_or_else(|| malformed(format!("{} {wire} is unknown", $what)))
            };
        )*}
    };
}

numbered! {
    Operation, "operation";
    PatternType, "pattern type";
    Permission, "permission";
    QuotaKind, "quota kind";
    ResourceType, "resource type";
    ScramMechanism, "SCRAM mechanism";
    SecurityMode, "security mode";
}

/// Encodes options as a bool, followed by the value if it is true.
macro_rules! optional {
    ($($type:ty),*) => {$(
        impl Field for Option<$type> {
            const BYTES_MIN: usize = 1;

            fn put(&self, out: &mut BytesMut) {
                self.is_some().put(out);
                self.iter().for_each(|value| value.put(out));
            }

            fn get(reader: &mut Reader<'_>) -> Result<Self> {
                reader.read::<bool>()?.then(|| reader.read()).transpose()
            }
        }
    )*};
}

optional!(u64, String, Operation, Permission, ResourceType, QuotaName);

crate::cluster::in_order! {
    Acl, at least 16 { resource_type, resource_name, pattern_type, principal, host, operation, permission }
    AclFilter, at least 7 { resource_type, resource_name, pattern, principal, host, operation, permission }
    QuotaEntity, at least 2 { user, client_id }
    ScramCredential, at least 17 { mechanism, iterations, salt, stored_key, server_key }
}

impl Field for PatternFilter {
    const BYTES_MIN: usize = 1;

    fn put(&self, out: &mut BytesMut) {
        match self {
            PatternFilter::Any => 1u8.put(out),
            PatternFilter::Match => 2u8.put(out),
            PatternFilter::Exact(pattern_type) => pattern_type.put(out),
        }
    }

    fn get(reader: &mut Reader<'_>) -> Result<PatternFilter> {
        match reader.read::<u8>()? {
            1 => Ok(PatternFilter::Any),
            2 => Ok(PatternFilter::Match),
            other => PatternType::from_number(other)
                .map(PatternFilter::Exact)
                .ok_or_else(|| malformed(format!("pattern filter {other} is unknown"))),
        }
    }
}

/// An optional name; none is the default.
impl Field for QuotaName {
    const BYTES_MIN: usize = 1;

    fn put(&self, out: &mut BytesMut) {
        match self {
            QuotaName::Default => None::<String>.put(out),
            QuotaName::Named(name) => Some(name.clone()).put(out),
        }
    }

    fn get(reader: &mut Reader<'_>) -> Result<QuotaName> {
        Ok(reader.read::<Option<String>>()?.map_or(QuotaName::Default, QuotaName::Named))
    }
}
