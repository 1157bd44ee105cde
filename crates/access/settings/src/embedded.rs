//! Adapts the inputs for a client that runs inside a user's job: the Hadoop client or the Python package.

use super::client::client;
use super::{Error, Inputs, SITE_FILE, Settings, value, zookeeper};
use std::fs::File;
use std::io::ErrorKind;
use std::path::Path;

const ADDRESSES: &str = "goosefs.master.rpc.addresses";

/// Leaves site files that this user may not read out of the search.
pub fn skip_private_site_files(inputs: &mut Inputs) {
    inputs.directories.retain(|directory| !is_private(&directory.join(SITE_FILE)));
}

/// Selects the cluster that the authority of a `gfs://` URL names.
pub fn use_authority(inputs: &mut Inputs, authority: &str) -> Result<(), Error> {
    let settings = Settings::load(inputs)?;
    let configured = client(&settings)?.masters;
    if let Some(masters) = other_masters(authority, &configured, settings.port("goosefs.master.rpc.port")) {
        inputs.flags.extend([(ADDRESSES.into(), masters), (zookeeper::ENABLED.into(), "false".into())]);
    }
    Ok(())
}

/// Returns whether this user may not read a site file. Jobs often run beside a worker, whose file is private.
fn is_private(file: &Path) -> bool {
    File::open(file).is_err_and(|error| error.kind() == ErrorKind::PermissionDenied)
}

/// Returns the masters that a `gfs://` authority names. Returns `None` for a configured master, which stands for all.
fn other_masters(authority: &str, configured: &[(String, u16)], default_port: u16) -> Option<String> {
    match value::address(authority) {
        Some(master) if configured.contains(&master) => None,
        None if configured.iter().any(|(host, _)| host == authority) => None,
        None if !authority.contains(':') => Some(format!("{authority}:{default_port}")),
        Some(_) | None => Some(authority.replace([';', '+'], ",")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_authority_overrides_the_masters_unless_it_is_one_of_them() {
        let masters = |authority| other_masters(authority, &[("m1".into(), 9200), ("m2".into(), 9200)], 9200);
        assert_eq!((masters("m2:9200"), masters("m2")), (None, None));
        for (authority, expected) in [("m2:1", "m2:1"), ("a:1;b:2", "a:1,b:2"), ("m3", "m3:9200")] {
            assert_eq!(masters(authority).as_deref(), Some(expected));
        }
    }
}
