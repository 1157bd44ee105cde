//! The settings of ZooKeeper mode.

use super::network::join;
use super::stores::{Options, split_secrets};
use super::{Error, Settings};
use client::ZooKeeper;
use std::time::Duration;
use types::Secret;

pub const ENABLED: &str = "goosefs.zookeeper.enabled";
pub const ADDRESS: &str = "goosefs.zookeeper.address";
const PATH: &str = "goosefs.zookeeper.election.path";
const TIMEOUT: &str = "goosefs.zookeeper.session.timeout";
const DIGEST: &str = "goosefs.zookeeper.auth.digest";

/// Returns the configuration of the ZooKeeper ensemble and of the election in it, or `None` outside ZooKeeper mode.
pub fn ensemble(settings: &Settings) -> Result<Option<ZooKeeper>, Error> {
    if !settings.switch(ENABLED) {
        return Ok(None);
    }
    let servers: Vec<String> = settings.addresses(ADDRESS).iter().map(|(host, port)| join(host, *port)).collect();
    if servers.is_empty() {
        let hint = "list the ZooKeeper servers, or set goosefs.zookeeper.enabled=false";
        return Err(Error::Missing { key: ADDRESS.to_owned(), hint });
    }
    let path = settings.word(PATH);
    let is_name = |name: &str| !matches!(name, "" | "." | "..") && !name.contains(char::is_control);
    if !path.strip_prefix('/').is_some_and(|names| names.split('/').all(is_name)) {
        return Err(settings.unusable(PATH, "it must be an absolute path such as /goosefs/election"));
    }
    let session_timeout = settings.duration(TIMEOUT)?;
    if !(Duration::from_secs(1)..=Duration::from_secs(3600)).contains(&session_timeout) {
        return Err(settings.unusable(TIMEOUT, "it must be between 1s and 1h"));
    }
    let digest = settings.word_if_set(DIGEST).filter(|digest| !digest.is_empty());
    if digest.as_ref().is_some_and(|digest| !digest.contains(':')) {
        return Err(settings.unusable(DIGEST, "it must have the form user:password"));
    }
    Ok(Some(ZooKeeper { address: servers.join(","), path, session_timeout, digest: digest.map(Secret::new) }))
}

/// Returns the options and credentials of the shared journal's store.
pub fn journal_options(settings: &Settings) -> Options {
    split_secrets(settings.below("goosefs.master.journal.ufs.option."))
}
