//! A set of CA certificates, for edits of a CA file.

use crate::certificate::Certificate;
use crate::identity::{issuers_of, match_key};
use crate::pem::Pem;
use flumen_model::Result;

/// CA certificates in file order.
#[derive(Debug)]
pub struct CaBundle(Vec<Certificate>);

impl CaBundle {
    /// All certificates of a file.
    pub fn read(file: &Pem) -> Result<CaBundle> {
        file.certificates().map(CaBundle)
    }

    /// The CA of a file that has this key, and the CAs above it.
    pub fn of_key(file: &Pem, key: &Pem) -> Result<CaBundle> {
        let all = file.certificates()?;
        let (ca, _) = match_key(&all, file, key)?;
        Ok(CaBundle([vec![ca.clone()], issuers_of(ca, &Vec::from_iter(&all))].concat()))
    }

    /// Whether it has all certificates of another bundle.
    pub fn includes(&self, other: &CaBundle) -> bool {
        other.0.iter().all(|certificate| self.contains(certificate))
    }

    /// The union.
    #[must_use]
    pub fn with(self, other: &CaBundle) -> CaBundle {
        CaBundle([self.without(other).0, other.0.clone()].concat())
    }

    /// The difference.
    #[must_use]
    pub fn without(mut self, other: &CaBundle) -> CaBundle {
        self.0.retain(|certificate| !other.contains(certificate));
        self
    }

    /// Whether a certificate of a chain names one of these CAs as its issuer.
    pub fn has_issued(&self, chain: &Pem) -> Result<bool> {
        Ok(chain
            .certificates()?
            .iter()
            .any(|certificate| self.0.iter().any(|ca| certificate.names_as_issuer(ca))))
    }

    /// The contents of a CA file.
    pub fn to_pem(&self) -> String {
        self.0.iter().map(Certificate::to_pem).collect()
    }

    fn contains(&self, certificate: &Certificate) -> bool {
        self.0.iter().any(|own| own.der == certificate.der)
    }
}
