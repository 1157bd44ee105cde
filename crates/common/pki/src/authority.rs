//! A certificate authority. It creates ECDSA P-256 keys, which every browser and TLS library accepts.

use crate::certificate::malformed;
use crate::role::DOMAIN;
use crate::{Certificate, Error, Role, check_cluster_name, check_holder_name};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, PKCS_ECDSA_P256_SHA256,
};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName};
use std::time::Duration;
use time::OffsetDateTime;
use types::{Secret, UnixMs};

/// Certificates are valid from this long ago, for hosts whose clocks are behind.
const BACKDATE_SECONDS: i64 = 3600;
/// The end of the year 9999, which is the last time that X.509 can express.
const LAST_SECOND: i64 = 253_402_300_799;

/// A CA with its private key.
pub struct Authority {
    issuer: Issuer<'static, KeyPair>,
    not_after: UnixMs,
}

/// The contents of a certificate to issue.
#[derive(Clone, Debug)]
pub struct Request<'a> {
    pub cluster: &'a str,
    pub role: Role,
    /// The user's name, or a label for a server.
    pub name: &'a str,
    /// Host names and IP addresses for HTTPS. RPC connections verify only the role.
    pub hosts: &'a [String],
    pub lifetime: Duration,
}

/// A new certificate and its private key, both in PEM format.
#[derive(Clone, Debug)]
pub struct Issued {
    pub certificate: String,
    pub key: Secret,
}

impl Authority {
    /// Creates the self-signed certificate of a new CA.
    pub fn generate(cluster: &str, now: UnixMs, lifetime: Duration) -> Result<Issued, Error> {
        check_cluster_name(cluster)?;
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
        // Distinct names let an old and a new CA share a bundle.
        let name = format!("GooseFS CA {}", hex::encode(&key.public_key_raw()[1..7]));
        let mut params = params(&name, Vec::new(), now, lifetime)?;
        params.distinguished_name.push(DnType::OrganizationalUnitName, cluster);
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        Ok(Issued { certificate: params.self_signed(&key)?.pem(), key: Secret::new(key.serialize_pem()) })
    }

    /// Loads the CA in `bundle` to which `key` belongs. Both are in PEM format.
    pub fn load(bundle: &[u8], key: &Secret) -> Result<Authority, Error> {
        let key = KeyPair::from_pem(key.expose_str().unwrap_or_default())?;
        for der in CertificateDer::pem_slice_iter(bundle) {
            let der = der.map_err(malformed)?;
            let certificate = Certificate::from_der(&der)?;
            if certificate.is_authority && certificate.public_key == key.public_key_raw() {
                return Ok(Authority {
                    issuer: Issuer::from_ca_cert_der(&der, key)?,
                    not_after: certificate.not_after,
                });
            }
        }
        Err(Error::KeyMismatch)
    }

    /// Issues a certificate with a new key. It expires no later than the CA.
    pub fn issue(&self, request: &Request<'_>, now: UnixMs) -> Result<Issued, Error> {
        check_cluster_name(request.cluster)?;
        check_holder_name(request.name)?;
        request.hosts.iter().try_for_each(|host| check_host(host))?;
        if self.not_after <= now {
            return Err(Error::AuthorityExpired);
        }
        let names = [request.role.dns_name(request.cluster)].into_iter().chain(request.hosts.iter().cloned());
        let mut params = params(request.name, names.collect(), now, request.lifetime)?;
        params.not_after = params.not_after.min(date(self.not_after.0 / 1000));
        params.is_ca = IsCa::ExplicitNoCa;
        params.use_authority_key_identifier_extension = true;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        if request.role != Role::User || !request.hosts.is_empty() {
            params.extended_key_usages.push(ExtendedKeyUsagePurpose::ServerAuth);
        }
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
        Ok(Issued { certificate: params.signed_by(&key, &self.issuer)?.pem(), key: Secret::new(key.serialize_pem()) })
    }
}

fn check_host(host: &str) -> Result<(), Error> {
    let why = if ServerName::try_from(host.strip_prefix("*.").unwrap_or(host)).is_err() {
        "write a DNS name or an IP address, without a scheme or port"
    } else if host.to_ascii_lowercase().trim_end_matches('.').ends_with(DOMAIN) {
        "names in goosefs.internal grant roles"
    } else {
        return Ok(());
    };
    Err(Error::BadName { what: "host name", name: host.to_owned(), why })
}

fn params(name: &str, names: Vec<String>, now: UnixMs, lifetime: Duration) -> Result<CertificateParams, Error> {
    let mut params = CertificateParams::new(names)?;
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    params.not_before = date(now.0 / 1000 - BACKDATE_SECONDS);
    params.not_after = date((now.0 / 1000).saturating_add_unsigned(lifetime.as_secs()));
    Ok(params)
}

fn date(unix_seconds: i64) -> OffsetDateTime {
    OffsetDateTime::from_unix_timestamp(unix_seconds.clamp(0, LAST_SECOND)).expect("the time is in range")
}
