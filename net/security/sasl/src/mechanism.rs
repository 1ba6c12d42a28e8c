//! The supported mechanisms and their names on the wire.

use flumen_model::security::ScramMechanism;

/// A SASL mechanism.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mechanism {
    /// The client sends its password.
    Plain,
    /// Both sides prove that they know the password.
    Scram(ScramMechanism),
    /// The client sends a token from an identity provider.
    OAuthBearer,
    /// The client sends a Kerberos ticket. Only in Kafka's protocol.
    Gssapi,
    /// The client sends a token that the node wrote to its data directory. Only in the native protocol.
    LocalToken,
}

impl Mechanism {
    /// All mechanisms.
    pub const ALL: [Mechanism; 6] = [
        Mechanism::Plain,
        Mechanism::Scram(ScramMechanism::Sha256),
        Mechanism::Scram(ScramMechanism::Sha512),
        Mechanism::OAuthBearer,
        Mechanism::Gssapi,
        Mechanism::LocalToken,
    ];

    /// The name on the wire.
    pub fn name(self) -> &'static str {
        match self {
            Mechanism::Plain => "PLAIN",
            Mechanism::Scram(mechanism) => mechanism.name(),
            Mechanism::OAuthBearer => "OAUTHBEARER",
            Mechanism::Gssapi => "GSSAPI",
            Mechanism::LocalToken => "LOCAL-TOKEN",
        }
    }

    /// Looks a mechanism up by its exact name.
    pub fn from_name(name: &str) -> Option<Mechanism> {
        Mechanism::ALL.into_iter().find(|mechanism| mechanism.name() == name)
    }
}
