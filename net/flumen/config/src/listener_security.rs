//! The settings `kafka_security` and `kafka_login_methods`, which have one entry for each Kafka listener.

use crate::Config;
use crate::units::{ValueType, invalid_value, list, list_literal, quoted};
use flumen_access::{ANONYMOUS_LOGIN, ListenerPolicy, LoginPolicy, SecurityProtocol};
use std::collections::BTreeSet;

/// The names of a listener's login methods; `None` for `auto`.
type Methods = Option<Vec<&'static str>>;

/// The protocol or the methods of one listener.
struct OfListener;

impl ValueType<SecurityProtocol> for OfListener {
    const NAME: &'static str = "auto, PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL";
    fn parse(text: &str) -> Result<SecurityProtocol, String> {
        SecurityProtocol::from_name(text)
            .ok_or_else(|| invalid_value(text, <Self as ValueType<SecurityProtocol>>::NAME))
    }
    fn literal(value: &SecurityProtocol) -> String {
        quoted(value.name())
    }
}

impl ValueType<Methods> for OfListener {
    const NAME: &'static str = "methods";
    fn parse(text: &str) -> Result<Methods, String> {
        let method = |name: &str| {
            all_methods().find(|known| known.eq_ignore_ascii_case(name.trim())).ok_or_else(|| {
                let known = Vec::from_iter(all_methods()).join(", ");
                invalid_value(name, &format!("auto, or some of {known}, joined by +"))
            })
        };
        (text != "auto").then(|| text.split('+').map(method).collect()).transpose()
    }
    fn literal(value: &Methods) -> String {
        quoted(&value.as_ref().map_or("auto".to_owned(), |methods| methods.join("+")))
    }
}

/// A value for each listener.
pub(super) struct ByListener;

impl<T> ValueType<Vec<T>> for ByListener
where
    OfListener: ValueType<T>,
{
    const NAME: &'static str = "list or \"auto\"";
    fn parse(text: &str) -> Result<Vec<T>, String> {
        if text.trim() == "auto" { Ok(Vec::new()) } else { list::<T, OfListener>(text) }
    }
    fn literal(values: &Vec<T>) -> String {
        if values.is_empty() { quoted("auto") } else { list_literal::<T, OfListener>(values) }
    }
}

fn all_methods() -> impl Iterator<Item = &'static str> {
    LoginPolicy::all_methods().chain([ANONYMOUS_LOGIN])
}

impl Config {
    /// The policy of each Kafka listener.
    pub fn listener_policies(&self) -> Vec<ListenerPolicy> {
        let policy = |position| ListenerPolicy {
            protocol: self.kafka_security.get(position).copied().unwrap_or_default(),
            methods: self.kafka_login_methods.get(position).cloned().flatten(),
        };
        (0..self.kafka.len()).map(policy).collect()
    }

    /// Both settings in a form that is equal on nodes that agree.
    pub(super) fn listener_settings(&self) -> [(&'static str, String); 2] {
        let is_default = self.kafka_security.iter().all(|protocol| *protocol == SecurityProtocol::Auto);
        let protocols = self.kafka_security.iter().filter(|_| !is_default).map(|protocol| protocol.name());
        let methods = self.kafka_login_methods.iter().enumerate().filter_map(|(position, named)| {
            let named = named.as_ref()?;
            let ordered = Vec::from_iter(all_methods().filter(|method| named.contains(method)));
            Some(format!("{position}={}", ordered.join("+")))
        });
        [
            ("kafka_security", Vec::from_iter(protocols).join(",")),
            ("kafka_login_methods", Vec::from_iter(methods).join(",")),
        ]
    }

    /// Returns the first constraint on the listeners' security that does not hold.
    pub(super) fn check_listener_security(&self) -> Result<(), String> {
        for (key, entries) in [
            ("kafka_security", self.kafka_security.len()),
            ("kafka_login_methods", self.kafka_login_methods.len()),
        ] {
            if ![0, self.kafka.len()].contains(&entries) {
                return Err(format!(
                    "{key} needs one entry for each address in kafka, in the same order, but has {entries} \
                     for {}; write auto for a listener's default, and join the methods of one listener by +",
                    self.kafka.len()
                ));
            }
        }
        for (policy, address) in self.listener_policies().iter().zip(&self.kafka) {
            let protocol = policy.protocol.name();
            self.check_listener(policy)
                .map_err(|cause| format!("the Kafka listener {address} ({protocol}) {cause}"))?;
        }
        self.check_advertised_order()
    }

    /// Kafka matches its two lists by name, so their orders can differ. Here that would send clients to
    /// another protocol.
    fn check_advertised_order(&self) -> Result<(), String> {
        let bound = Vec::from_iter(self.kafka.iter().map(|address| address.port()));
        let advertised = self.kafka_advertised.iter().zip(&bound);
        let advertised = Vec::from_iter(
            advertised.map(|(one, own)| one.as_ref().and_then(|one| one.port).unwrap_or(*own)),
        );
        let is_reordered =
            advertised != bound && BTreeSet::from_iter(&advertised) == BTreeSet::from_iter(&bound);
        let has_several_protocols = self.kafka_security.windows(2).any(|pair| pair[0] != pair[1]);
        if is_reordered && advertised.len() == bound.len() && has_several_protocols {
            return Err(
                "kafka_advertised has the ports of kafka in another order, which would send clients \
                        to the wrong listener; give both lists the same order"
                    .to_owned(),
            );
        }
        Ok(())
    }

    fn check_listener(&self, policy: &ListenerPolicy) -> Result<(), String> {
        if policy.methods.is_none()
            && matches!(policy.protocol, SecurityProtocol::Auto | SecurityProtocol::Plaintext)
        {
            return Ok(());
        }
        if self.security.is_none() {
            return Err("needs security; run `flumen security init` and pass --security".to_owned());
        }
        let is_on =
            |method: &str| method == ANONYMOUS_LOGIN || (self.login.allows(method) && self.is_usable(method));
        for method in policy.methods.iter().flatten() {
            if !policy.protocol.supports(method) {
                return Err(format!(
                    "cannot use the method {method}; change kafka_security or kafka_login_methods"
                ));
            }
            if !is_on(method) {
                return Err(format!(
                    "lists the method {method}, which is off; login_methods must allow it, and {}",
                    crate::security::METHOD_SETTINGS
                ));
            }
        }
        match all_methods().any(|method| policy.allows(method) && is_on(method)) {
            true => Ok(()),
            false => Err("accepts no login; name a method in kafka_login_methods".to_owned()),
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::LoadedConfig;

    #[test]
    fn settings_that_no_client_could_use_are_refused() {
        for (text, expected) in [
            ("kafka_security = 'SSL'", "needs security"),
            ("kafka_security = ['PLAINTEXT', 'PLAINTEXT']", "has 2 for 1"),
            ("security = 's'\nkerberos_keytab = 'k'\nlogin_methods = 'GSSAPI'", "has only GSSAPI"),
            (
                "security = 's'\nkafka = ['127.0.0.1:1000', '127.0.0.1:2000']\n\
                 kafka_advertised = ['a:2000', 'a:1000']\nkafka_security = ['PLAINTEXT', 'SSL']",
                "in another order",
            ),
            ("kafka_security = 'TLS'", "SASL_PLAINTEXT or SASL_SSL"),
            ("security = 's'\nkafka_login_methods = 'anonymous'", "cannot use the method anonymous"),
            ("security = 's'\nkafka_login_methods = 'PLAIN+OAUTHBEARER'", "OAUTHBEARER, which is off"),
            (
                "security = 's'\nkafka_security = 'sasl_plaintext'\nlogin_methods = 'PLAIN'",
                "accepts no login",
            ),
            ("security = 's'\nkafka_security = 'SSL'\ntls_client_certificates = 'off'", "accepts no login"),
        ] {
            let message = LoadedConfig::from_text("file", text, &[]).unwrap_err().message;
            assert!(message.contains(expected), "{text}: {message}");
        }
    }
}
