//! Which logins a node accepts, and the user that a client certificate stands for.

use super::external::{ExternalUser, SuperUserList};
use super::failed;
use crate::principal_rules::PrincipalRules;
use flumen_engine::security::SecurityTables;
use flumen_model::Result;
use flumen_model::security::{name_of, principal_of};
use flumen_sasl::Mechanism;
use flumen_tls::CertificateInfo;

/// The name of a login by client certificate, beside the names of the SASL mechanisms.
pub const CERTIFICATE_LOGIN: &str = "certificate";

/// Whether clients present a certificate.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ClientCertificates {
    /// The node requests none.
    Off,
    /// The node verifies one if the client has it.
    #[default]
    Optional,
    /// A password or a token is accepted only together with one.
    Required,
}

/// The name in a client certificate from which its principal is derived.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum PrincipalSource {
    /// The subject.
    #[default]
    Subject,
    /// The URI among its alternative names, such as a SPIFFE id. Without one, the subject.
    Uri,
}

/// The restrictions on logins. The default has none. The node's own tokens are exempt.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LoginPolicy {
    /// The names of the accepted methods; `None` accepts all.
    pub methods: Option<Vec<&'static str>>,
    /// Whether clients present a certificate.
    pub client_certificates: ClientCertificates,
    /// The name that the rules apply to.
    pub principal_source: PrincipalSource,
    /// The rules.
    pub principal_rules: PrincipalRules,
    /// The names that a rule may turn into a super user, separated by semicolons.
    pub super_users: String,
}

impl LoginPolicy {
    /// The names of all methods.
    pub fn all_methods() -> impl Iterator<Item = &'static str> {
        let mechanisms = Mechanism::ALL.into_iter().filter(|mechanism| *mechanism != Mechanism::LocalToken);
        mechanisms.map(Mechanism::name).chain([CERTIFICATE_LOGIN])
    }

    /// Whether a method is accepted.
    pub fn allows(&self, method: &str) -> bool {
        self.methods.as_ref().is_none_or(|methods| methods.contains(&method))
    }

    /// Checks that a client may log in with a password or a token.
    ///
    /// # Errors
    /// `AuthenticationFailed`.
    pub fn check_certificate(&self, has_certificate: bool) -> Result<()> {
        match self.client_certificates {
            ClientCertificates::Required if !has_certificate => Err(failed(
                "this node also requires a client certificate; configure the client's certificate and key",
            )),
            _ => Ok(()),
        }
    }

    /// The principal of a verified certificate.
    ///
    /// # Errors
    /// `AuthenticationFailed` if it names no user.
    pub fn principal_of(&self, certificate: &CertificateInfo) -> Result<String> {
        let name = self.name_in(certificate)?;
        let user = self.principal_rules.apply(name);
        user.as_deref().map(principal_of).ok_or_else(|| {
            failed(&format!("no rule maps \"{name:.300}\" to a user name; add one to tls_principal_rules"))
        })
    }

    /// The user that a verified certificate logs in as.
    pub(crate) fn user_of(
        &self,
        certificate: &CertificateInfo,
        tables: &SecurityTables,
    ) -> Result<ExternalUser> {
        let (name, principal) = (self.name_in(certificate)?, self.principal_of(certificate)?);
        if name_of(&principal) == name {
            return Ok(ExternalUser::unmapped(principal));
        }
        // A subject has commas.
        let list = SuperUserList { setting: "tls_super_users", names: &self.super_users, separator: ';' };
        list.admit(name, principal, tables)
    }

    fn name_in<'a>(&self, certificate: &'a CertificateInfo) -> Result<&'a str> {
        let name = match (self.principal_source, &certificate.uris[..]) {
            (PrincipalSource::Subject, _) | (_, []) => &certificate.subject,
            (_, [uri]) if uri.contains(':') && !uri.contains(char::is_control) => uri,
            _ => {
                return Err(failed(
                    "the certificate has several URI names, or an invalid one; reissue it with one",
                ));
            }
        };
        if name.is_empty() {
            return Err(failed(
                "the certificate has an empty subject; reissue it with a common name, or see \
                 tls_principal_source",
            ));
        }
        Ok(name)
    }
}
