//! The fields of a certificate that a cluster uses.

use crate::{Error, Role};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use types::UnixMs;
use x509_parser::prelude::{FromDer, GeneralName, X509Certificate};

/// A parsed certificate, whose signature has not been verified.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Certificate {
    /// The serial number in lower-case hexadecimal, without leading zeros.
    pub serial: String,
    /// The common name. It is empty unless the subject has exactly one.
    pub name: String,
    /// The DNS names, in lower case.
    pub dns_names: Vec<String>,
    pub not_before: UnixMs,
    pub not_after: UnixMs,
    pub is_authority: bool,
    pub(crate) public_key: Vec<u8>,
}

impl Certificate {
    pub fn from_der(der: &[u8]) -> Result<Certificate, Error> {
        let (_, parsed) = X509Certificate::from_der(der).map_err(malformed)?;
        let alternative_names = parsed.subject_alternative_name().map_err(malformed)?;
        let dns_name = |name: &GeneralName<'_>| match name {
            GeneralName::DNSName(name) => Some(name.to_ascii_lowercase()),
            _ => None,
        };
        let name = match parsed.subject().iter_common_name().collect::<Vec<_>>()[..] {
            [name] => name.as_str().unwrap_or_default(),
            _ => "",
        };
        Ok(Certificate {
            serial: parsed.serial.to_str_radix(16),
            name: name.to_owned(),
            dns_names: alternative_names
                .iter()
                .flat_map(|names| &names.value.general_names)
                .filter_map(dns_name)
                .collect(),
            not_before: UnixMs(parsed.validity().not_before.timestamp().saturating_mul(1000)),
            not_after: UnixMs(parsed.validity().not_after.timestamp().saturating_mul(1000)),
            is_authority: parsed.is_ca(),
            public_key: parsed.public_key().subject_public_key.data.to_vec(),
        })
    }

    /// Parses the first certificate of a PEM file.
    pub fn from_pem(pem: &[u8]) -> Result<Certificate, Error> {
        Certificate::from_der(&CertificateDer::from_pem_slice(pem).map_err(malformed)?)
    }

    /// Returns the roles that the certificate grants, each with the name of its cluster.
    pub fn roles(&self) -> impl Iterator<Item = (Role, &str)> {
        self.dns_names.iter().filter_map(|name| Role::from_dns_name(name))
    }

    /// Returns the certificate's only role in `cluster`.
    pub fn role_in(&self, cluster: &str) -> Result<Role, Error> {
        let mut roles = self.roles().filter(|(_, name)| *name == cluster).map(|(role, _)| role);
        match (roles.next(), self.roles().next()) {
            (Some(role), _) if roles.all(|other| other == role) => Ok(role),
            (Some(_), _) => Err(Error::SeveralRoles),
            (None, Some((_, found))) => Err(Error::OtherCluster { found: found.into(), expected: cluster.into() }),
            (None, None) => Err(Error::NoRole { cluster: cluster.to_owned() }),
        }
    }
}

pub(crate) fn malformed(cause: impl std::fmt::Display) -> Error {
    Error::Malformed(cause.to_string())
}
