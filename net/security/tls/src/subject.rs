//! Distinguished names in RFC 2253 form, as Java's `X500Principal.getName` prints them, so that ACLs written
//! for Kafka match.

mod spellings;

pub use spellings::subjects_spelled;

use crate::tls_error;
use flumen_model::Result;
use rustls::pki_types::CertificateDer;
use x509_parser::asn1_rs::{Any, Class, Tag, ToDer};
use x509_parser::x509::{AttributeTypeAndValue, X509Name};

/// The attribute types that RFC 2253 names. All others are printed as an OID and hexadecimal DER.
const KEYWORDS: [(&str, &str); 9] = [
    ("2.5.4.3", "CN"),
    ("2.5.4.6", "C"),
    ("2.5.4.7", "L"),
    ("2.5.4.8", "ST"),
    ("2.5.4.9", "STREET"),
    ("2.5.4.10", "O"),
    ("2.5.4.11", "OU"),
    ("0.9.2342.19200300.100.1.1", "UID"),
    ("0.9.2342.19200300.100.1.25", "DC"),
];

/// The subject of a certificate, such as `CN=app,O=Example`. An empty subject is an error, because all such
/// certificates would share one principal.
pub fn subject_of(certificate: &CertificateDer<'_>) -> Result<String> {
    let (_, x509) = x509_parser::parse_x509_certificate(certificate).map_err(|_| {
        tls_error("failed to read the certificate's subject: it is not valid X.509; reissue it")
    })?;
    Some(rfc2253(x509.subject())).filter(|subject| !subject.is_empty()).ok_or_else(|| {
        tls_error(
            "the certificate has an empty subject, so it names no user; reissue it with a common name (CN)",
        )
    })
}

pub(crate) fn rfc2253(name: &X509Name<'_>) -> String {
    let mut parts: Vec<String> =
        name.iter().map(|part| part.iter().map(attribute).collect::<Vec<_>>().join("+")).collect();
    parts.reverse();
    parts.join(",")
}

fn attribute(attribute: &AttributeTypeAndValue<'_>) -> String {
    let oid = attribute.attr_type().to_id_string();
    let value = attribute.attr_value();
    let keyword = KEYWORDS.iter().find(|(known, _)| *known == oid).map(|(_, keyword)| *keyword);
    if let Some((keyword, text)) = keyword.zip(text_of(value)) {
        return format!("{keyword}={}", escape(&text));
    }
    let der = value.to_der_vec().unwrap_or_else(|_| value.data.to_vec());
    let hex = flumen_model::HEX.encode(&der);
    format!("{}=#{hex}", keyword.unwrap_or(&oid))
}

/// Never decodes lossily: two different names must not become one principal.
fn text_of(value: &Any<'_>) -> Option<String> {
    if value.class() != Class::Universal {
        return None;
    }
    match value.tag() {
        Tag::Utf8String | Tag::PrintableString | Tag::Ia5String | Tag::GeneralString => {
            String::from_utf8(value.data.to_vec()).ok()
        }
        Tag::T61String => Some(value.data.iter().copied().map(char::from).collect()),
        Tag::BmpString => String::from_utf16be(value.data).ok(),
        _ => None,
    }
}

fn escape(text: &str) -> String {
    const BLANKS: [char; 2] = [' ', '\r'];
    let inner = text.len() - text.trim_start_matches(BLANKS).len()..text.trim_end_matches(BLANKS).len();
    let mut escaped = String::with_capacity(text.len());
    for (at, char) in text.char_indices() {
        match char {
            '\0' => escaped.push_str("\\00"),
            _ if ",=+<>#;\"\\".contains(char) || !inner.contains(&at) => escaped.extend(['\\', char]),
            _ => escaped.push(char),
        }
    }
    escaped
}
