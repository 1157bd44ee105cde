//! `goosefs cert revoke` and `goosefs cert ls`

use super::{files, read_certificate, replaced, time};
use crate::cmd::Context;
use crate::output;
use anyhow::{Context as _, ensure};
use client::{Revocation, RevokedCertificate};
use serde_json::json;
use std::path::PathBuf;

#[derive(clap::Args, Debug)]
pub struct Args {
    /// The certificate's PEM file, or its serial number in hexadecimal
    #[arg(value_name = "FILE|SERIAL")]
    certificate: PathBuf,
    /// Revoke it even if a standby master uses it
    #[arg(long)]
    force: bool,
}

pub async fn revoke(args: &Args, context: &Context) -> anyhow::Result<String> {
    let (path, mut revocation) = (&args.certificate, Revocation::default());
    let mut older = Vec::new();
    if path.exists() {
        let certificate = read_certificate(path)?;
        ensure!(!certificate.is_authority, "{} is a CA; to distrust it, remove it from the CA bundle", path.display());
        revocation.serial = certificate.serial;
        revocation.name = certificate.name;
        revocation.expires = Some(certificate.not_after);
        older = replaced::parse(&files::read(path)?);
    } else {
        let serial = path.to_str().and_then(parse_serial);
        revocation.serial =
            serial.with_context(|| format!("{path:?} is neither a file nor a hexadecimal serial number"))?;
    }
    revocation.force = args.force;
    let mut text = format!("Certificate {} revoked\n", revocation.serial);
    let fs = context.connect().await?;
    // The newest comes last, because the caller may be using it.
    for certificate in older.into_iter().rev() {
        text += &format!("Certificate {}, which it replaced, revoked\n", certificate.serial);
        let mut old = revocation.clone();
        old.serial = certificate.serial;
        old.expires = Some(certificate.expires);
        fs.revoke_certificate(old).await?;
    }
    fs.revoke_certificate(revocation).await?;
    Ok(text)
}

pub async fn list(json: bool, context: &Context) -> anyhow::Result<String> {
    let mut revoked = context.connect().await?.revoked_certificates().await?;
    revoked.sort_by_key(|certificate| certificate.revoked);
    if json {
        let document =
            |it: &RevokedCertificate| json!({ "serial": it.serial, "name": it.name, "revocationTimeMs": it.revoked.0 });
        return Ok(revoked.iter().map(|it| document(it).to_string() + "\n").collect());
    }
    let mut rows = vec![["serial", "name", "revocationTime"].map(str::to_owned).to_vec()];
    rows.extend(revoked.into_iter().map(|it| vec![it.serial, it.name, time(it.revoked)]));
    Ok(output::columns(&rows))
}

/// Accepts the spellings of OpenSSL and of browsers.
fn parse_serial(text: &str) -> Option<String> {
    let digits = text.trim().trim_start_matches("serial=").trim_start_matches("0x").replace([':', ' '], "");
    let is_hex = !digits.is_empty() && digits.bytes().all(|digit| digit.is_ascii_hexdigit());
    is_hex.then(|| format!("{:0>1}", digits.to_ascii_lowercase().trim_start_matches('0')))
}

#[cfg(test)]
mod tests {
    use super::parse_serial;

    #[test]
    fn serial_numbers_are_normalised() {
        for text in ["a1f", "0A:1F", "serial=0A1F\n", "0xa1f", "00 0a 1f"] {
            assert_eq!(parse_serial(text).as_deref(), Some("a1f"));
        }
        assert_eq!(["00", "", "ann.pem"].map(parse_serial), [Some("0".to_owned()), None, None]);
    }

    #[test]
    fn fuzz_serial_number() {
        testkit::fuzz::fuzz("serial_number", &[b"serial=0A:1F".to_vec()], |bytes| {
            let Some(serial) = parse_serial(&String::from_utf8_lossy(bytes)) else { return };
            assert_eq!(parse_serial(&serial), Some(serial));
        });
    }
}
