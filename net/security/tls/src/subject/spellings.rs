//! Subjects as openssl and keytool print them. Their output leaves the order of the attributes and the string
//! types open, so one spelling can stand for several subjects.

use super::{KEYWORDS, escape};
use flumen_model::HEX;
use std::collections::BTreeSet;
use x509_parser::asn1_rs::{Any, Tag, ToDer};

const EMAIL: &str = "1.2.840.113549.1.9.1";
/// The names of further attribute types, and the long names.
const NAMES: [(&str, &[&str]); 22] = [
    (EMAIL, &["emailAddress", "E", "email"]),
    ("2.5.4.3", &["commonName"]),
    ("2.5.4.4", &["SN", "surname"]),
    ("2.5.4.5", &["serialNumber"]),
    ("2.5.4.6", &["countryName"]),
    ("2.5.4.7", &["localityName"]),
    ("2.5.4.8", &["S", "stateOrProvinceName"]),
    ("2.5.4.10", &["organizationName"]),
    ("2.5.4.11", &["organizationalUnitName"]),
    ("2.5.4.12", &["T", "title"]),
    ("2.5.4.13", &["description"]),
    ("2.5.4.15", &["businessCategory"]),
    ("2.5.4.17", &["postalCode"]),
    ("2.5.4.41", &["name"]),
    ("2.5.4.42", &["GN", "givenName"]),
    ("2.5.4.43", &["initials"]),
    ("2.5.4.44", &["generation", "generationQualifier"]),
    ("2.5.4.45", &["x500UniqueIdentifier"]),
    ("2.5.4.46", &["DNQ", "dnQualifier"]),
    ("2.5.4.65", &["pseudonym"]),
    ("2.5.4.97", &["organizationIdentifier"]),
    ("1.3.6.1.4.1.311.60.2.1.3", &["jurisdictionC"]),
];
/// The attribute types whose values are always a PrintableString.
const PRINTABLE: [&str; 3] = ["2.5.4.5", "2.5.4.46", "1.3.6.1.4.1.311.60.2.1.3"];

struct Attribute<'a> {
    oid: &'a str,
    value: String,
    /// The value is `#` and its DER in hexadecimal.
    is_encoded: bool,
}

/// The subjects in RFC 2253 form that a text may stand for. Empty if it is not a subject, or has an unknown
/// attribute.
pub fn subjects_spelled(text: &str) -> BTreeSet<String> {
    let name = ["subject=", "Subject:", "Owner:"]
        .iter()
        .find_map(|label| text.strip_prefix(label))
        .unwrap_or(text)
        .trim_start();
    let (name, separator) = name.strip_prefix('/').map_or((name, ','), |rest| (rest, '/'));
    let part = |part| split(part, '+').map(Attribute::parse).collect();
    let Some(parts) = split(name, separator).map(part).collect::<Option<Vec<Vec<_>>>>() else {
        return BTreeSet::new();
    };
    let join = |mut texts: Vec<String>, is_reversed, separator| {
        if is_reversed {
            texts.reverse();
        }
        texts.join(separator)
    };
    let subject = |tag, outer, inner| {
        let part =
            |part: &Vec<Attribute<'_>>| join(part.iter().map(|one| one.rfc2253(tag)).collect(), inner, "+");
        join(parts.iter().map(part).collect(), outer, ",")
    };
    // Only openssl's RFC 2253 form and Java's have no space, and both have the right order.
    let is_rfc2253 = name == text && !split(name, ',').any(|part| part.starts_with(' '));
    let orders = [(false, false), (false, true), (!is_rfc2253, false)];
    [Tag::Utf8String, Tag::PrintableString]
        .into_iter()
        .flat_map(|tag| orders.map(|(outer, inner)| subject(tag, outer, inner)))
        .collect()
}

impl Attribute<'_> {
    fn parse(text: &str) -> Option<Attribute<'_>> {
        let (name, value) = text.split_once('=')?;
        let name = name.trim().trim_start_matches("OID.");
        let long = NAMES.iter().flat_map(|(oid, names)| names.iter().map(|name| (*oid, *name)));
        let known = KEYWORDS.into_iter().chain(long).find(|(_, known)| known.eq_ignore_ascii_case(name));
        let is_oid = name.contains('.') && name.split('.').all(|number| number.parse::<u64>().is_ok());
        let oid = known.map(|(oid, _)| oid).or(is_oid.then_some(name))?;
        Some(Attribute {
            oid,
            value: unescape(value.trim_start())?,
            is_encoded: value.trim_start().starts_with('#'),
        })
    }

    fn rfc2253(&self, tag: Tag) -> String {
        let Attribute { oid, value, is_encoded } = self;
        let tag = match *oid {
            EMAIL => Tag::Ia5String,
            _ if PRINTABLE.contains(oid) => Tag::PrintableString,
            _ => tag,
        };
        match KEYWORDS.iter().find(|(known, _)| known == oid).map(|(_, keyword)| keyword) {
            keyword if *is_encoded => format!("{}={}", keyword.unwrap_or(oid), value.to_lowercase()),
            Some(keyword) => format!("{keyword}={}", escape(value)),
            None => format!(
                "{oid}=#{}",
                HEX.encode(&Any::from_tag_and_data(tag, value.as_bytes()).to_der_vec().unwrap_or_default())
            ),
        }
    }
}

/// Splits at the separators that are neither escaped nor quoted.
fn split(text: &str, separator: char) -> impl Iterator<Item = &str> {
    let mut is_escaped = false;
    let mut is_quoted = false;
    text.split(move |char| {
        let is_end = char == separator && !is_escaped && !is_quoted;
        is_quoted ^= char == '"' && !is_escaped;
        is_escaped = char == '\\' && !is_escaped;
        is_end
    })
}

/// Removes quotes, escapes and trailing spaces.
fn unescape(text: &str) -> Option<String> {
    let byte_of = |high: &u8, low: &u8| flumen_model::HEX.decode(&[*high, *low]).ok()?.pop();
    let mut rest = text.as_bytes();
    let mut bytes = Vec::new();
    while !rest.trim_ascii_start().is_empty() {
        let byte;
        (byte, rest) = match rest {
            [b'\\', b'x', high, low, rest @ ..] | [b'\\', high, low, rest @ ..]
                if byte_of(high, low).is_some() =>
            {
                (byte_of(high, low), rest)
            }
            [b'"', rest @ ..] => (None, rest),
            [b'\\', byte, rest @ ..] | [byte, rest @ ..] => (Some(*byte), rest),
            [] => break,
        };
        bytes.extend(byte);
    }
    String::from_utf8(bytes).ok()
}
