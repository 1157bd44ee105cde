//! Finds the settings whose values differ between the servers that read them.

use crate::settings::table::{self, Role};
use proto::admin::Server;
use std::collections::{BTreeMap, BTreeSet};

/// Keys that end like this describe a host: its names, ports, directories and disks, or its routes to the masters.
const PER_HOST_ENDINGS: [&str; 15] = [
    "goosefs.zone",
    ".home",
    ".hostname",
    ".host",
    ".port",
    ".dir",
    ".file",
    ".journal.folder",
    ".dirs.path",
    ".dirs.quota",
    ".ramdisk.size",
    ".socket.address",
    ".rpc.addresses",
    ".leader.priority",
    ".login.username",
];

#[derive(PartialEq, Eq, Debug)]
pub struct Difference {
    pub key: String,
    /// The servers that have each value.
    pub values: BTreeMap<String, Vec<String>>,
}

/// Compares the servers that are running and have reported their settings. Secrets arrive hidden, so two different
/// ones compare as equal.
pub fn find(servers: &[Server]) -> Vec<Difference> {
    let is_compared = |server: &&Server| !server.version.is_empty() && !matches!(&*server.state, "lost" | "stopped");
    let compared = || servers.iter().filter(is_compared);
    let keys: BTreeSet<&String> = compared().flat_map(|server| server.settings.keys()).collect();
    let difference = |key: &String| {
        let row = table::find(key).filter(|_| !PER_HOST_ENDINGS.iter().any(|ending| key.ends_with(ending)))?;
        // Other servers need the group's addresses only to find the masters.
        let readers = if key.ends_with(".journal.addresses") { Role::Master } else { row.role };
        let mut values: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for server in compared().filter(|server| is_read_by(readers, &server.role)) {
            let value = server.settings.get(key).map_or(row.default, String::as_str);
            values.entry(value.to_owned()).or_default().push(format!("{} {}", server.role, server.address));
        }
        (values.len() > 1).then(|| Difference { key: key.clone(), values })
    };
    keys.into_iter().filter_map(difference).collect()
}

fn is_read_by(readers: Role, role: &str) -> bool {
    match readers {
        Role::Master => role == "master",
        Role::Worker => role == "worker",
        Role::Proxy | Role::Client => role == "gateway",
        Role::Servers => role != "gateway",
        Role::All => true,
        Role::Nobody => false,
    }
}
