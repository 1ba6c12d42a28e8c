//! The requests that start a connection to a source.

use super::{Decoder, Encoder, SourceRequest};
use crate::{Api, codes};
use flumen_model::{Code, Error, Result};
use std::ops::RangeInclusive;

/// Requests the versions of each API key.
pub struct ApiVersions;

impl SourceRequest for ApiVersions {
    const API: Api = Api::ApiVersions;
    const VERSIONS: &'static [i16] = &[0];
    type Response = Vec<(i16, RangeInclusive<i16>)>;

    fn put(&self, _: &mut Encoder, _: i16) {}

    fn read(from: &mut Decoder<'_>, _: i16) -> Result<Self::Response> {
        from.skip(2)?.list(|from| Ok((from.0.i16()?, from.0.i16()?..=from.0.i16()?)))
    }
}

/// Selects a mechanism. The response has an error code and the enabled mechanisms.
pub struct SaslHandshake(pub &'static str);

impl SaslHandshake {
    /// Fails unless the listener has accepted the mechanism.
    pub fn check(&self, (error, enabled): <Self as SourceRequest>::Response) -> Result<()> {
        if error == codes::NONE {
            return Ok(());
        }
        let (enabled, mechanism) = (enabled.join(", "), self.0);
        let message = format!(
            "the listener has the SASL mechanisms [{enabled}], and not {mechanism}; change `mechanism` in the \
             credentials"
        );
        Err(Error::new(Code::AuthenticationFailed, message))
    }
}

impl SourceRequest for SaslHandshake {
    const API: Api = Api::SaslHandshake;
    const VERSIONS: &'static [i16] = &[1];
    type Response = (i16, Vec<String>);

    fn put(&self, out: &mut Encoder, _: i16) {
        out.text(self.0);
    }

    fn read(from: &mut Decoder<'_>, _: i16) -> Result<Self::Response> {
        Ok((from.0.i16()?, from.list(Decoder::text)?))
    }
}

/// One step of a login. The response has an error code, its message, the server's step, and the session's
/// lifetime in ms or 0 (KIP-368).
pub struct SaslAuthenticate(pub Vec<u8>);

impl SaslAuthenticate {
    /// The server's step and the session's lifetime, unless the server has refused the login.
    pub fn check(
        (error, cause, step, lifetime_ms): <Self as SourceRequest>::Response,
    ) -> Result<(Vec<u8>, i64)> {
        if error != codes::NONE {
            return Err(Error::new(Code::AuthenticationFailed, format!("the login was refused: {cause}")));
        }
        Ok((step, lifetime_ms))
    }
}

impl SourceRequest for SaslAuthenticate {
    const API: Api = Api::SaslAuthenticate;
    const VERSIONS: &'static [i16] = &[1, 0];
    type Response = (i16, String, Vec<u8>, i64);

    fn put(&self, out: &mut Encoder, _: i16) {
        out.0.length(self.0.len());
        out.0.out.extend_from_slice(&self.0);
    }

    fn read(from: &mut Decoder<'_>, version: i16) -> Result<Self::Response> {
        let error = from.0.i16()?;
        let message = from.text()?;
        let step = from.0.blob()?.unwrap_or_default().to_vec();
        Ok((error, message, step, if version >= 1 { from.0.i64()? } else { 0 }))
    }
}
