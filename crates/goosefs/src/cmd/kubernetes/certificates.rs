//! `goosefs kubernetes issue-certificates`: creates the CA once, and issues the certificates that are missing or due.

use super::Cluster;
use super::api::{Api, Kind};
use crate::settings::{Settings, tls};
use anyhow::Context as _;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use pki::{Authority, Certificate, Issued, Request, Role};
use rpc::SystemClock;
use serde_json::{Value, json};
use std::time::Duration;
use types::{Clock as _, Secret, UnixMs};

const DAY: Duration = Duration::from_secs(24 * 3600);
const AUTHORITY_DAYS: u32 = 3650;
/// Each holder's certificate is in the Secret `<cluster>-<holder>-tls`.
const HOLDERS: [(&str, Role); 5] = [
    ("master", Role::Master),
    ("worker", Role::Worker),
    ("gateway", Role::Gateway),
    ("admin", Role::User),
    ("metrics", Role::User),
];
/// The annotation that describes how a certificate was issued. A different description causes a new certificate.
const ISSUED_FOR: &str = "goosefs.io/issued-for";

#[derive(clap::Args, Debug)]
pub struct Args {
    /// Lifetime of new certificates
    #[arg(long)]
    days: u32,
    /// A host name for HTTPS in the certificate of a holder; may be repeated
    #[arg(long, value_name = "HOLDER=HOST", value_parser = crate::cmd::parse_key_value)]
    host: Vec<(String, String)>,
}

pub async fn issue(args: &Args, cluster: &Cluster, api: &Api, settings: &Settings) -> anyhow::Result<()> {
    let (cluster_name, now) = (settings.word(tls::CLUSTER_NAME), SystemClock.unix());
    let ca_name = format!("{}-ca", cluster.name);
    let ca = match api.get(Kind::Secret, &ca_name).await? {
        Some(secret) => secret,
        None => {
            let mut secret = tls_secret(cluster, &Authority::generate(&cluster_name, now, DAY * AUTHORITY_DAYS)?);
            secret["immutable"] = json!(true);
            println!("Creating the Secret {ca_name}");
            api.apply(Kind::Secret, &ca_name, secret).await?
        }
    };
    let bundle = field(&ca, "tls.crt");
    let authority = Authority::load(&bundle, &Secret::new(field(&ca, "tls.key")))
        .with_context(|| format!("the Secret {ca_name} must hold a CA in tls.crt and its PKCS #8 key in tls.key"))?;
    let public = json!({ "metadata": cluster.metadata(), "data": { "ca.crt": String::from_utf8_lossy(&bundle) } });
    api.apply(Kind::ConfigMap, &ca_name, public).await?;
    let issuer = Certificate::from_pem(&bundle)?.serial;

    for (holder, role) in HOLDERS {
        let name = format!("{}-{holder}-tls", cluster.name);
        let hosts: Vec<_> = args.host.iter().filter(|(of, _)| of == holder).map(|(_, host)| host.clone()).collect();
        let description = format!("ca={issuer} cluster={cluster_name} days={} hosts={}", args.days, hosts.join(","));
        let existing = api.get(Kind::Secret, &name).await?.unwrap_or_default();
        if existing["metadata"]["annotations"][ISSUED_FOR] == description && !is_due(&existing, now) {
            continue;
        }
        let request = Request { cluster: &cluster_name, role, name: holder, hosts: &hosts, lifetime: DAY * args.days };
        let mut secret = tls_secret(cluster, &authority.issue(&request, now)?);
        secret["metadata"]["annotations"][ISSUED_FOR] = json!(description);
        api.apply(Kind::Secret, &name, secret).await?;
        println!("Issued the certificate in the Secret {name}");
    }
    Ok(())
}

/// Returns whether the Secret's certificate is unreadable or in the last third of its lifetime.
fn is_due(secret: &Value, now: UnixMs) -> bool {
    let Ok(certificate) = Certificate::from_pem(&field(secret, "tls.crt")) else { return true };
    certificate.not_after.0 - now.0 < (certificate.not_after.0 - certificate.not_before.0) / 3
}

fn tls_secret(cluster: &Cluster, issued: &Issued) -> Value {
    json!({
        "metadata": cluster.metadata(),
        "type": "kubernetes.io/tls",
        "data": { "tls.crt": STANDARD.encode(&issued.certificate), "tls.key": STANDARD.encode(issued.key.expose()) },
    })
}

/// Returns a value of a Secret, or no bytes if it has none.
pub fn field(secret: &Value, key: &str) -> Vec<u8> {
    secret["data"][key].as_str().and_then(|text| STANDARD.decode(text).ok()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn certificate_is_renewed_in_the_last_third_of_its_lifetime() {
        let day = |count: i64| UnixMs(count * 86_400_000);
        let cluster = Cluster { name: "g".to_owned(), masters: 1, restore_from: None };
        let secret = tls_secret(&cluster, &Authority::generate("g", day(100), DAY * 90).expect("a certificate"));
        assert_eq!([159, 161, 200].map(|count| is_due(&secret, day(count))), [false, true, true]);
        assert!(is_due(&Value::Null, day(100)));
    }
}
