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
const GROUPS_MAX: usize = 1000;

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
        let is_accepted = |name: &str| {
            name == self.audience
                || (!name.is_empty() && self.audience.split(',').any(|one| one.trim() == name))
        };
        if !audiences.iter().filter_map(Value::as_str).any(is_accepted) {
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
            Some(user) if is_user_name(user) => Ok(VerifiedToken {
                name: user.to_owned(),
                user: format!("{}{user}", self.user_prefix),
                groups: self.groups(&claims)?,
                lifetime,
            }),
            _ => Err(TokenError::Invalid(format!(
                "the token's claim `{}` is missing or is not a valid user name; see oauth_principal_claim",
                self.principal_claim
            ))),
        }
    }

    /// An incomplete list is refused, since an ACL may deny something to a missing group.
    fn groups(&self, claims: &Map<String, Value>) -> Result<Vec<String>, TokenError> {
        let name = self.groups_claim.as_str();
        let refuse =
            |cause: &str| invalid(&format!("the token's claim `{name}` {cause}; see oauth_groups_claim"));
        let nested = || {
            let (first, rest) = name.split_once('.')?;
            rest.split('.').try_fold(claims.get(first)?, |value, key| value.get(key))
        };
        let values = match claims.get(name).or_else(nested) {
            _ if name.is_empty() => &[],
            None if claims.get("_claim_names").is_some_and(|elsewhere| elsewhere.get(name).is_some()) => {
                return Err(refuse("is left out because the user has too many groups"));
            }
            None | Some(Value::Null) => &[],
            Some(Value::Array(values)) => &values[..],
            Some(value) => std::slice::from_ref(value),
        };
        let group =
            |value: &Value| value.as_str().filter(|name| !name.contains(char::is_control)).map(str::to_owned);
        let groups: Option<Vec<String>> = values.iter().map(group).collect();
        groups
            .filter(|groups| groups.len() <= GROUPS_MAX)
            .ok_or_else(|| refuse(&format!("is not a name or a list of at most {GROUPS_MAX} names")))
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
