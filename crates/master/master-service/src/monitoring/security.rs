//! Finds the settings and records that stop working when authentication is required.

use super::problems::problem;
use master_shared::config::MasterConfig;
use meta::{Caller, Read, StoreError};
use proto::admin::{ProblemKind, ServerProblem};
use rpc::security::TlsMode;
use std::net::SocketAddr;

/// Maximum number of paths or keys that a problem names.
const NAMED_MAX: usize = 5;

pub fn listen_addresses(config: &MasterConfig) -> Vec<SocketAddr> {
    let journal = config.group.as_ref().map(|group| group.listen);
    [config.rpc_addr, config.internal_addr, config.web_addr].into_iter().chain(journal).collect()
}

/// Returns the problems with the cluster's superusers. Without `may_name_records`, it checks only the settings.
///
/// Cost: one lookup per namespace, and a scan of the access keys.
pub fn problems(
    config: &MasterConfig,
    read: &dyn Read,
    may_name_records: bool,
) -> Result<Vec<ServerProblem>, StoreError> {
    let (security, account, mut texts) = (config.security.config(), &config.superuser, Vec::new());
    if security.mode == TlsMode::Off {
        return Ok(Vec::new());
    }
    if !config.permission_enabled {
        texts.push(
            "goosefs.security.authorization.permission.enabled is false, so every user is a superuser".to_owned(),
        );
    } else if security.superusers.is_empty() {
        texts.push(format!(
            "no superuser is listed, so in `require` mode only members of the group {:?} can administer the cluster; \
             set goosefs.security.superusers",
            config.supergroup
        ));
    }
    if may_name_records {
        let roots = roots_owned_by(read, account)?;
        if !roots.is_empty() && !security.superusers.contains(account) {
            texts.push(format!(
                "the server's account {account:?} owns {} but is no listed superuser, so a credential or access key with \
                 that name has the owner's permissions; change the owner with goosefs fs chown",
                first_few(&roots)
            ));
        }
        let keys = meta::access_keys(read)?.into_iter().filter(|key| security.superusers.contains(&key.user));
        let keys: Vec<String> = keys.map(|key| key.id).collect();
        if !keys.is_empty() {
            texts.push(format!(
                "a gateway with TLS cannot act as a superuser; replace these access keys with those of ordinary users: {}",
                first_few(&keys)
            ));
        }
    }
    Ok(texts.into_iter().map(|text| problem(ProblemKind::Superusers, text)).collect())
}

fn roots_owned_by(read: &dyn Read, user: &str) -> Result<Vec<String>, StoreError> {
    let mut roots = Vec::new();
    for mount in meta::mounts(read)? {
        if meta::status(read, &Caller::system(), &mount.path)?.is_ok_and(|root| root.spot.inode.owner == user) {
            roots.push(mount.path.to_string());
        }
    }
    Ok(roots)
}

fn first_few(names: &[String]) -> String {
    match names.split_at(names.len().min(NAMED_MAX)) {
        (all, []) => all.join(", "),
        (first, rest) => format!("{} and {} more", first.join(", "), rest.len()),
    }
}
