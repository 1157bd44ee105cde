//! One user's client of one cluster, configured by the Hadoop configuration, the environment and the site file.

use crate::error::Result;
use crate::message::{Request, Response};
use crate::settings::{Inputs, SITE_FILE, Settings, client::client, value};
use client::FileSystem;
use std::fs::File;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

const ADDRESSES: &str = "goosefs.master.rpc.addresses";

pub struct Session {
    pub fs: FileSystem,
    inputs: Inputs,
}

impl Session {
    /// Validates the settings. Connects only at the first call.
    pub fn new(request: &mut Request) -> Result<Session> {
        let (user, authority, class_path_directory) =
            (request.text(), request.optional_text(), request.optional_text());
        let mut inputs = Inputs::of_process(request.rest(|pair| (pair.text(), pair.text())));
        inputs.directories.extend(class_path_directory.map(PathBuf::from));
        inputs.directories.retain(|directory| !is_private(&directory.join(SITE_FILE)));
        if let Some(authority) = authority {
            let configured = client(&Settings::load(&inputs)?)?.masters;
            inputs.flags.extend(setting_for(&authority, &configured));
        }
        let mut settings = Settings::load(&inputs)?;
        settings.set_default("goosefs.security.login.username", user)?;
        Ok(Session { fs: FileSystem::lazy(client(&settings)?), inputs })
    }
}

/// Returns whether this user may not read a site file. Jobs often run beside a worker, whose file is private.
fn is_private(file: &Path) -> bool {
    File::open(file).is_err_and(|error| error.kind() == ErrorKind::PermissionDenied)
}

/// Translates the authority of a `gfs://` URI. One of the configured masters stands for all of them.
fn setting_for(authority: &str, configured: &[(String, u16)]) -> Option<(String, String)> {
    match value::address(authority) {
        Some(master) if configured.contains(&master) => None,
        None if !authority.contains(':') => Some(("goosefs.master.hostname".into(), authority.into())),
        Some(_) | None => Some((ADDRESSES.into(), authority.replace([';', '+'], ","))),
    }
}

/// Rereads the site file, and writes the fields of `Settings.java`.
pub fn settings(session: &Session, response: &mut Response) -> Result<()> {
    let (settings, config) = (Settings::load(&session.inputs)?, session.fs.config());
    let key = |name: &str| format!("goosefs.user.client.transparent_acceleration.{name}");
    let millis = |key: &str| settings.duration(key).map(|duration| duration.as_millis().max(1));
    let masters: Vec<_> = config.masters.iter().map(|(host, port)| format!("{host}:{port}")).collect();
    response
        .texts(&settings.warnings())
        .bytes(masters.join(","))
        .number(config.block_bytes)
        .number(settings.switch(&key("enabled")))
        .number(settings.word(&key("scope")) == "GFS")
        .number(millis(&key("timeout"))?)
        .number(millis(&key("read.timeout"))?)
        .number(millis(&key("retry.interval"))?)
        .number(millis("goosefs.user.client.namespace.refresh.interval")?)
        .number(settings.switch("goosefs.user.metrics.collection.enabled"))
        .number(millis("goosefs.user.metrics.heartbeat.interval")?)
        .texts(&settings.list(&key("aliases")))
        .texts(&settings.list(&key("exclusive.namespaces")));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_authority_overrides_the_masters_unless_it_is_one_of_them() {
        let setting = |authority| setting_for(authority, &[("m1".into(), 9200), ("m2".into(), 9200)]);
        assert_eq!(setting("m2:9200"), None);
        assert_eq!(setting("m3:9200"), Some((ADDRESSES.into(), "m3:9200".into())));
        assert_eq!(setting("a:1;b:2"), Some((ADDRESSES.into(), "a:1,b:2".into())));
        assert_eq!(setting("m3"), Some(("goosefs.master.hostname".into(), "m3".into())));
    }
}
