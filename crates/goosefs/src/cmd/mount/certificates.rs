//! Closes a private cluster to other accounts: its ports require certificates that only its user can read.
//!
//! Each start creates a new CA and discards its key, so nothing needs renewal and an earlier copy is worthless.

use super::private_files::write_private;
use crate::cmd::cert::directory::{self, CA, Properties, YEAR};
use crate::settings::{client, tls};
use pki::{Authority, Request, Role};
use rpc::SystemClock;
use std::path::Path;
use types::Clock;

/// The cluster name in the certificates, by which commands also recognise a private cluster.
pub const CLUSTER_NAME: &str = "private-mount";
/// Longer than any mount lasts.
const LIFETIME_YEARS: u32 = 20;

/// Writes the certificates into `state_directory`, and returns the settings with which servers and clients use them.
pub fn issue(state_directory: &Path) -> anyhow::Result<Properties> {
    let lifetime = LIFETIME_YEARS * YEAR;
    let user = client::process_user();
    let ca = Authority::generate(CLUSTER_NAME, SystemClock.unix(), lifetime + YEAR)?;
    let authority = Authority::load(ca.certificate.as_bytes(), &ca.key)?;
    let ca_file = state_directory.join(CA);
    write_private(&ca_file, ca.certificate.as_bytes())?;
    let mut settings = vec![
        (tls::MODE.to_owned(), "require".to_owned()),
        (tls::CLUSTER_NAME.to_owned(), CLUSTER_NAME.to_owned()),
        (tls::CA_FILE.to_owned(), ca_file.display().to_string()),
        (tls::SUPERUSERS.to_owned(), user.clone()),
    ];
    for role in [Role::Master, Role::Worker, Role::User] {
        let name = if role == Role::User { user.as_str() } else { role.name() };
        let request = Request { cluster: CLUSTER_NAME, role, name, hosts: &[], lifetime };
        let file = state_directory.join(format!("{}.pem", role.name()));
        write_private(&file, directory::issue(&authority, &request)?.expose())?;
        settings.push((tls::certificate_key(role), file.display().to_string()));
    }
    Ok(settings)
}
