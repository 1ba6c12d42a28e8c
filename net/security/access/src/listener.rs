//! The security of one Kafka listener: its protocol and its login methods.

use crate::login::policy::CERTIFICATE_LOGIN;
use flumen_sasl::Mechanism;

/// The method of a client that proves no identity, and is `User:ANONYMOUS`.
pub const ANONYMOUS_LOGIN: &str = "anonymous";

/// Kafka's `security.protocol`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum SecurityProtocol {
    /// Both `SASL_SSL` and `SSL`, as on the native port.
    #[default]
    Auto,
    /// Neither TLS nor a login.
    Plaintext,
    /// TLS, with the client's certificate as its login.
    Ssl,
    /// A SASL login without TLS.
    SaslPlaintext,
    /// A SASL login over TLS.
    SaslSsl,
}

impl SecurityProtocol {
    /// All protocols.
    pub const ALL: [SecurityProtocol; 5] =
        [Self::Auto, Self::Plaintext, Self::Ssl, Self::SaslPlaintext, Self::SaslSsl];

    /// The name in the configuration.
    pub fn name(self) -> &'static str {
        match self {
            Self::Auto => "auto",
            Self::Plaintext => "PLAINTEXT",
            Self::Ssl => "SSL",
            Self::SaslPlaintext => "SASL_PLAINTEXT",
            Self::SaslSsl => "SASL_SSL",
        }
    }

    /// Looks a protocol up by its name, in any case.
    pub fn from_name(name: &str) -> Option<SecurityProtocol> {
        Self::ALL.into_iter().find(|protocol| protocol.name().eq_ignore_ascii_case(name.trim()))
    }

    /// Whether its clients use TLS.
    pub fn has_tls(self) -> bool {
        !matches!(self, Self::Plaintext | Self::SaslPlaintext)
    }

    /// Whether a login method is possible with this protocol.
    pub fn supports(self, method: &str) -> bool {
        match method {
            ANONYMOUS_LOGIN => matches!(self, Self::Plaintext | Self::Ssl),
            CERTIFICATE_LOGIN => matches!(self, Self::Auto | Self::Ssl),
            _ => matches!(self, Self::Auto | Self::SaslPlaintext | Self::SaslSsl),
        }
    }

    /// Whether the operator must name a method, because it needs no secret or sends one in the clear.
    fn is_risky(self, method: &str) -> bool {
        match self {
            Self::Ssl => method == ANONYMOUS_LOGIN,
            Self::SaslPlaintext => [Mechanism::Plain.name(), Mechanism::OAuthBearer.name()].contains(&method),
            Self::Auto | Self::Plaintext | Self::SaslSsl => false,
        }
    }
}

/// What one Kafka listener accepts, within the node's own [`LoginPolicy`](crate::LoginPolicy).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ListenerPolicy {
    /// Its protocol.
    pub protocol: SecurityProtocol,
    /// The names of its methods; `None` for those that are safe with the protocol.
    pub methods: Option<Vec<&'static str>>,
}

impl ListenerPolicy {
    /// The policy of the native port, and of a Kafka listener without settings.
    pub(crate) const AUTO: &ListenerPolicy =
        &ListenerPolicy { protocol: SecurityProtocol::Auto, methods: None };

    /// Whether it accepts a method.
    pub fn allows(&self, method: &str) -> bool {
        self.protocol.supports(method)
            && self.methods.as_ref().map_or(!self.protocol.is_risky(method), |named| named.contains(&method))
    }
}
