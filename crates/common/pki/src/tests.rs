use super::*;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use std::time::Duration;
use types::UnixMs;

const NOW: UnixMs = UnixMs(1_800_000_000_000);
const DAY: Duration = Duration::from_secs(86_400);
const ANN: Request<'_> = Request { cluster: "prod", role: Role::User, name: "ann", hosts: &[], lifetime: DAY };

fn authority() -> Authority {
    let ca = Authority::generate("prod", NOW, 10 * DAY).expect("a CA");
    Authority::load(ca.certificate.as_bytes(), &ca.key).expect("the CA loads")
}

fn issue(request: &Request<'_>) -> Result<Certificate, Error> {
    Certificate::from_pem(authority().issue(request, NOW)?.certificate.as_bytes())
}

#[test]
fn a_certificate_grants_its_role_only_in_its_cluster() {
    for role in Role::ALL {
        let certificate = issue(&Request { role, ..ANN }).expect("issued");
        assert_eq!((certificate.role_in("prod").expect("a role"), certificate.name.as_str()), (role, "ann"));
        assert!(matches!(certificate.role_in("test"), Err(Error::OtherCluster { .. })));
    }
}

#[test]
fn wildcards_and_several_roles_grant_nothing() {
    let role = |names: &[&str]| {
        let dns_names = names.iter().map(ToString::to_string).collect();
        Certificate { dns_names, ..issue(&ANN).expect("issued") }.role_in("prod")
    };
    assert!(matches!(role(&["*.prod.goosefs.internal"]), Err(Error::NoRole { .. })));
    assert!(matches!(role(&["user.prod.goosefs.internal", "master.prod.goosefs.internal"]), Err(Error::SeveralRoles)));
}

#[test]
fn a_request_cannot_add_a_role_or_take_a_reserved_name() {
    for host in ["MASTER.prod.goosefs.internal", "host:9201", ""] {
        assert!(matches!(issue(&Request { hosts: &[host.into()], ..ANN }), Err(Error::BadName { .. })), "{host}");
    }
    assert!(matches!(issue(&Request { name: "goosefs:cluster", ..ANN }), Err(Error::BadName { .. })));
}

#[test]
fn a_certificate_does_not_outlive_its_ca() {
    let certificate = issue(&Request { lifetime: Duration::MAX, ..ANN }).expect("issued");
    assert_eq!(certificate.not_after, UnixMs(NOW.0 + 10 * 86_400_000));
}

#[test]
fn the_key_selects_its_ca_in_a_bundle() {
    let [old, new] = [(); 2].map(|()| Authority::generate("prod", NOW, DAY).expect("a CA"));
    assert!(matches!(Authority::load(old.certificate.as_bytes(), &new.key), Err(Error::KeyMismatch)));
    assert!(Authority::load((old.certificate + &new.certificate).as_bytes(), &new.key).is_ok());
}

/// The library's default is P-384, which makes every handshake many times more expensive.
#[test]
fn new_keys_use_p256() {
    for issued in [Authority::generate("prod", NOW, DAY), authority().issue(&ANN, NOW)] {
        let key = rcgen::KeyPair::from_pem(issued.expect("issued").key.expose_str().expect("PEM"));
        assert_eq!(key.expect("a key").algorithm(), &rcgen::PKCS_ECDSA_P256_SHA256);
    }
}

#[test]
fn fuzz_certificate() {
    let pem = authority().issue(&ANN, NOW).expect("issued").certificate;
    let der = CertificateDer::from_pem_slice(pem.as_bytes()).expect("PEM").to_vec();
    testkit::fuzz::fuzz("certificate", &[der], |bytes| {
        let _ = Certificate::from_der(bytes).map(|certificate| certificate.role_in("prod"));
    });
}
