//! The checks of a token's claims. They run after the signature check, so their errors may be specific.

use super::{OAuthVerifier, TokenError, VerifiedToken, invalid, not_a_jwt};
use flumen_model::UnixMillis;
use serde_json::{Map, Value};
use std::time::Duration;

/// The allowed difference between the clocks of the provider and the node; Kafka's default.
const SKEW_MS: i64 = 30_000;
/// Keeps a far expiry from overflowing a clock that counts nanoseconds.
const LIFETIME_MAX: Duration = Duration::from_secs(365 * 24 * 3600);
const USER_BYTES_MAX: usize = 255;

impl OAuthVerifier {
    pub(crate) fn check_claims(&self, payload: &[u8], now: UnixMillis) -> Result<VerifiedToken, TokenError> {
        let claims: Map<String, Value> = serde_json::from_slice(payload).map_err(not_a_jwt)?;
        if claims.get("iss").and_then(Value::as_str) != Some(&self.issuer) {
            return Err(TokenError::Invalid(format!(
                "the token's issuer is not `{}`; compare its `iss` with oauth_issuer",
                self.issuer
            )));
        }
        let audiences = match claims.get("aud") {
            Some(Value::Array(audiences)) => audiences,
            audience => audience.map_or(&[][..], std::slice::from_ref),
        };
        if !audiences.iter().any(|audience| audience.as_str() == Some(&self.audience)) {
            return Err(TokenError::Invalid(format!(
                "the token's audience does not include `{}`; compare its `aud` with oauth_audience",
                self.audience
            )));
        }
        let expiry = time_ms(&claims, "exp")?.ok_or_else(|| invalid("the token has no expiry (`exp`)"))?;
        let remaining_ms = expiry.saturating_sub(now.0);
        if remaining_ms <= -SKEW_MS {
            return Err(invalid("the token has expired; request a new one, and check the clocks"));
        }
        let start = time_ms(&claims, "nbf")?.max(time_ms(&claims, "iat")?);
        if start.is_some_and(|start| start.saturating_sub(SKEW_MS) > now.0) {
            return Err(invalid(
                "the token is not valid yet; check the clocks of the node and the identity provider",
            ));
        }
        let lifetime_ms = if remaining_ms > 0 { remaining_ms } else { remaining_ms + SKEW_MS };
        let lifetime = Duration::from_millis(lifetime_ms.unsigned_abs()).min(LIFETIME_MAX);
        match claims.get(&self.principal_claim).and_then(Value::as_str) {
            Some(user) if is_user_name(user) => Ok(VerifiedToken { user: user.to_owned(), lifetime }),
            _ => Err(TokenError::Invalid(format!(
                "the token's claim `{}` is missing or is not a valid user name; see oauth_principal_claim",
                self.principal_claim
            ))),
        }
    }
}

/// A time claim counts seconds, and may have a fraction.
fn time_ms(claims: &Map<String, Value>, name: &str) -> Result<Option<i64>, TokenError> {
    let Some(value) = claims.get(name) else { return Ok(None) };
    let seconds = value.as_f64().ok_or_else(|| invalid(&format!("the token's `{name}` is not a number")))?;
    Ok(Some((seconds * 1000.0) as i64))
}

/// `*` and `ANONYMOUS` have special meanings in ACLs.
fn is_user_name(name: &str) -> bool {
    !matches!(name, "" | "*" | "ANONYMOUS")
        && name.len() <= USER_BYTES_MAX
        && !name.contains(char::is_control)
}
