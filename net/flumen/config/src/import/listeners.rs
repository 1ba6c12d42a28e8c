//! The translation of Kafka's named listeners, with their protocols and logins, into lists by position.

use super::properties::Properties;
use super::{Draft, NoteKind, check_printable};
use crate::units::quoted;
use flumen_access::{ANONYMOUS_LOGIN, CERTIFICATE_LOGIN, SecurityProtocol};
use flumen_model::security::ANONYMOUS;
use flumen_sasl::Mechanism;
use std::collections::BTreeSet;
use std::net::Ipv4Addr;

const LISTENERS_MAX: usize = 64;

struct Listener {
    /// In lower case.
    name: String,
    address: String,
    /// Kafka binds a host name, which a node cannot. `address` has all interfaces instead.
    has_host_name: bool,
    protocol: SecurityProtocol,
    methods: Vec<&'static str>,
}

/// The listeners that are not for controllers.
pub(super) struct Listeners(Vec<Listener>);

fn value<'a>(properties: &'a Properties, key: &str) -> Option<&'a str> {
    properties.get(key).map(|property| property.value.as_str()).filter(|value| !value.is_empty())
}

fn entries(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').map(str::trim).filter(|entry| !entry.is_empty())
}

/// What follows a listener's name and a colon in a list.
fn entry_of<'a>(properties: &'a Properties, key: &str, listener: &str) -> Option<&'a str> {
    let mut pairs = entries(value(properties, key)?).filter_map(|entry| entry.split_once(':'));
    pairs.find(|(name, _)| name.trim().eq_ignore_ascii_case(listener)).map(|(_, rest)| rest.trim())
}

fn host_and_port(address: &str) -> Option<(&str, u16)> {
    let (host, port) = address.strip_prefix("//")?.rsplit_once(':')?;
    let is_host = check_printable(address).is_ok()
        && host.chars().all(|one| one.is_ascii_alphanumeric() || "[]:%._-".contains(one));
    is_host.then_some(host).zip(port.parse().ok())
}

impl Listener {
    fn parse(properties: &Properties, entry: &str) -> Result<Listener, &'static str> {
        const MALFORMED: &str = "it is not NAME://HOST:PORT";
        let (name, address) = entry.split_once(':').ok_or(MALFORMED)?;
        let (host, port) = host_and_port(address).ok_or(MALFORMED)?;
        let has_host_name =
            !matches!(host, "" | "localhost") && !host.contains(':') && host.parse::<Ipv4Addr>().is_err();
        let address = match host {
            "localhost" => format!("127.0.0.1:{port}"),
            _ if host.is_empty() || has_host_name => format!("0.0.0.0:{port}"),
            _ => format!("{host}:{port}"),
        };
        let protocol = SecurityProtocol::from_name(
            entry_of(properties, "listener.security.protocol.map", name).unwrap_or(name),
        )
        .filter(|protocol| *protocol != SecurityProtocol::Auto)
        .ok_or("listener.security.protocol.map has no protocol for it")?;
        let mut listener =
            Listener { name: name.to_lowercase(), address, has_host_name, protocol, methods: Vec::new() };
        listener.methods = listener.read_methods(properties)?;
        Ok(listener)
    }

    fn own<'a>(&self, properties: &'a Properties, key: &str) -> Option<&'a str> {
        value(properties, &format!("listener.name.{}.{key}", self.name))
    }

    fn read_methods(&self, properties: &Properties) -> Result<Vec<&'static str>, &'static str> {
        let own = |key: &str| self.own(properties, key);
        let setting = |key: &str| own(key).or_else(|| value(properties, key));
        match self.protocol {
            SecurityProtocol::Plaintext => Ok(vec![ANONYMOUS_LOGIN]),
            SecurityProtocol::Ssl => {
                match setting("ssl.client.auth").unwrap_or("none").to_lowercase().as_str() {
                    "required" => Ok(vec![CERTIFICATE_LOGIN]),
                    "requested" => Ok(vec![CERTIFICATE_LOGIN, ANONYMOUS_LOGIN]),
                    "none" => Ok(vec![ANONYMOUS_LOGIN]),
                    _ => Err("its ssl.client.auth is invalid"),
                }
            }
            // Kafka ignores the general setting on a SASL listener.
            SecurityProtocol::SaslSsl
                if own("ssl.client.auth").is_some_and(|auth| auth.eq_ignore_ascii_case("required")) =>
            {
                Err("only a whole node can require a certificate beside SASL; see tls_client_certificates")
            }
            _ => entries(setting("sasl.enabled.mechanisms").unwrap_or("GSSAPI"))
                .map(|name| Mechanism::from_name(&name.to_uppercase()).map(Mechanism::name))
                .collect::<Option<_>>()
                .ok_or("one of its SASL mechanisms is not supported"),
        }
    }

    fn advertised(&self, properties: &Properties) -> String {
        let named = |key| host_and_port(entry_of(properties, key, &self.name)?);
        match named("advertised.listeners").or_else(|| named("listeners")) {
            Some(("" | "0.0.0.0" | "[::]", _) | (_, 0)) | None => "auto".to_owned(),
            Some((host, port)) => format!("{host}:{port}"),
        }
    }
}

impl Listeners {
    pub(super) fn translate(properties: &Properties, draft: &mut Draft) -> Listeners {
        let controllers = ["controller.listener.names", "control.plane.listener.name"]
            .map(|key| value(properties, key).unwrap_or_default())
            .join(",");
        let default = format!(
            "PLAINTEXT://{}:{}",
            value(properties, "host.name").unwrap_or_default(),
            value(properties, "port").unwrap_or("9092")
        );
        // Without `listeners`, the broker may get them from its command line.
        let is_incomplete = value(properties, "listeners").is_none()
            && entries(value(properties, "advertised.listeners").unwrap_or_default())
                .any(|entry| !entry.starts_with("PLAINTEXT:"));
        if is_incomplete {
            draft.note(NoteKind::Security, "listeners", "it is missing; add it, and import again");
        }
        let mut all = Listeners(Vec::new());
        for (entry, number) in
            entries(value(properties, "listeners").unwrap_or(if is_incomplete { "" } else { &default }))
                .zip(1..)
        {
            let name = entry.split(':').next().unwrap_or_default();
            if number > LISTENERS_MAX {
                draft.note(
                    NoteKind::Security,
                    "listeners",
                    &format!("only the first {LISTENERS_MAX} are read"),
                );
                break;
            }
            match Listener::parse(properties, entry) {
                _ if entries(&controllers).any(|controller| controller.eq_ignore_ascii_case(name)) => {}
                Ok(listener) => all.0.push(listener),
                Err(cause) => draft.note(
                    NoteKind::Security,
                    "listeners",
                    &format!("entry {number} is left out: {cause}"),
                ),
            }
        }
        if all.0.is_empty() {
            draft.values.insert("kafka", quoted("off"));
            draft.note(NoteKind::Step, "listeners", "no listener for clients remains; set kafka");
            return all;
        }
        if all.0.iter().any(|one| one.has_host_name) {
            let text = "a node binds no host name, so kafka has 0.0.0.0 instead; to listen on one interface only, \
                put its IP address there";
            draft.note(NoteKind::Step, "listeners", text);
        }
        draft.set_list("kafka", all.0.iter().map(|one| one.address.clone()));
        draft.set_list("kafka_advertised", all.0.iter().map(|one| one.advertised(properties)));
        all.note_inter_broker_listener(properties, draft);
        all.translate_security(properties, draft);
        all.check_issuers(properties, draft);
        all
    }

    /// Clients may use it too, so it stays.
    fn note_inter_broker_listener(&self, properties: &Properties, draft: &mut Draft) {
        let name = value(properties, "inter.broker.listener.name").unwrap_or_default();
        if self.0.len() > 1
            && let Some(listener) = self.0.iter().find(|one| one.name.eq_ignore_ascii_case(name))
        {
            let text =
                format!("unless clients use {}, remove its entries before the first start", listener.address);
            draft.note(NoteKind::Step, "inter.broker.listener.name", &text);
        }
    }

    fn translate_security(&self, properties: &Properties, draft: &mut Draft) {
        let has_authorizer = value(properties, "authorizer.class.name").is_some();
        if !has_authorizer && self.0.iter().all(|one| one.protocol == SecurityProtocol::Plaintext) {
            draft.values.insert("insecure", true.to_string());
            let text = "as in Kafka, any client that reaches a port can read and delete everything; see \
                docs/security.md";
            draft.note(NoteKind::Step, "insecure", text);
            return;
        }
        draft.values.insert("security", quoted("/etc/flumen/security"));
        draft.set_list("kafka_security", self.0.iter().map(|one| one.protocol.name().to_owned()));
        draft.set_list("kafka_login_methods", self.0.iter().map(|one| one.methods.join("+")));
        draft.note(NoteKind::Step, "security", "copy the node's folder from `flumen security init` there");
        let acls = match has_authorizer {
            true => "copy them with `flumen mirror create --follow-acls`",
            false => "Kafka checks none, but Flumen denies what no ACL allows; run `flumen acl add`",
        };
        draft.note(NoteKind::Step, "ACLs", acls);
        if !self.offer(CERTIFICATE_LOGIN) {
            // The native port would accept certificates, and every TLS listener would verify them.
            draft.values.insert("tls_client_certificates", quoted("off"));
        }
        let mut super_users = value(properties, "super.users").unwrap_or_default().split(';');
        if has_authorizer && self.offer(ANONYMOUS_LOGIN) && super_users.any(|user| user.trim() == ANONYMOUS) {
            let text = "ANONYMOUS cannot be a super user; if clients rely on that, add ACLs for it";
            draft.note(NoteKind::Security, "super.users", text);
        }
        if self.offer("PLAIN") || self.offer("SCRAM") {
            draft.note(
                NoteKind::Step,
                "users",
                "add each with `flumen user add NAME --password-file FILE`; all listeners share them",
            );
        }
        if self.offer("GSSAPI") {
            draft.values.insert("kerberos_keytab", quoted("/etc/flumen/kafka.keytab"));
            draft.note(NoteKind::Step, "kerberos_keytab", "copy a keytab for the advertised hosts there");
        }
        let has_rules = draft.values.contains_key("tls_principal_rules");
        for (is_used, key) in [
            (self.offer("GSSAPI"), "kerberos_super_users"),
            (self.offer("OAUTHBEARER"), "oauth_super_users"),
            (self.offer(CERTIFICATE_LOGIN) && has_rules, "tls_super_users"),
        ] {
            if is_used && value(properties, "super.users").is_some() {
                let text = "list the administrators' principals before you promote them, or their logins are \
                    refused";
                draft.note(NoteKind::Step, key, text);
            }
        }
        let has = |suffix: &&str| {
            properties.keys().filter_map(|name| self.general_name(name)).any(|name| name.ends_with(suffix))
        };
        if self.offer("OAUTHBEARER")
            && !["jwks.endpoint.url", "expected.issuer", "expected.audience"].iter().all(has)
        {
            draft.note(NoteKind::Security, "OAUTHBEARER", "set oauth_jwks, oauth_issuer and oauth_audience");
        }
    }

    /// Certificates and tokens name their own users, so the node must trust no more of them than Kafka does.
    fn check_issuers(&self, properties: &Properties, draft: &mut Draft) {
        let certified = self.0.iter().filter(|one| one.methods.contains(&CERTIFICATE_LOGIN));
        let trusted = certified.map(|one| {
            ["ssl.truststore.location", "ssl.truststore.certificates"]
                .map(|key| one.own(properties, key).or_else(|| value(properties, key)))
        });
        if BTreeSet::from_iter(trusted).len() > 1 {
            draft.note(NoteKind::Security, "ssl.truststore", "all listeners share one tls_client_ca");
        }
        let has_rules = properties.keys().any(|name| name.ends_with("ssl.principal.mapping.rules"));
        if self.offer("OAUTHBEARER") || (has_rules && self.offer(CERTIFICATE_LOGIN)) {
            let text = "a token or certificate for this name is a super user; unless it is one in Kafka, \
                promote another user with a password, and run `flumen user demote admin` before clients \
                connect";
            draft.note(NoteKind::Step, "User:admin", text);
        }
    }

    fn offer(&self, prefix: &str) -> bool {
        self.0.iter().flat_map(|one| &one.methods).any(|method| method.starts_with(prefix))
    }

    /// The number of different values that a login setting has among the listeners that use its equivalent
    /// key.
    pub(super) fn count_values(&self, properties: &Properties, setting: &str, key: &str) -> usize {
        let is_user = |method: &&&str| match key.split('_').next() {
            Some("kerberos") => **method == "GSSAPI",
            Some("oauth") => **method == "OAUTHBEARER",
            Some("tls") => **method == CERTIFICATE_LOGIN,
            _ => Mechanism::from_name(method).is_some(),
        };
        let values = self.0.iter().flat_map(|one| {
            one.methods.iter().filter(is_user).map(move |method| {
                one.own(properties, &format!("{}.{setting}", method.to_lowercase()))
                    .or_else(|| one.own(properties, setting))
                    .or_else(|| value(properties, setting))
            })
        });
        BTreeSet::from_iter(values).len()
    }

    /// A setting's name without its listener and its mechanism; `None` if that listener is not among these.
    pub(super) fn general_name<'a>(&self, name: &'a str) -> Option<&'a str> {
        let Some(rest) = name.strip_prefix("listener.name.") else { return Some(name) };
        let rest = self.0.iter().find_map(|one| rest.strip_prefix(&one.name)?.strip_prefix('.'))?;
        let of_mechanism =
            rest.split_once('.').filter(|(first, _)| Mechanism::from_name(&first.to_uppercase()).is_some());
        Some(of_mechanism.map_or(rest, |(_, rest)| rest))
    }
}
