//! Builds the configuration of a FUSE mount.

use crate::settings::{Error, Settings, roles};
use ::fuse::{Config, Options};
use std::path::PathBuf;
use types::GfsPath;

const MEMORY: &str = "goosefs.fuse.memory.budget";
const TIMEOUT: &str = "goosefs.fuse.request.timeout";

pub fn build(settings: &Settings, mount_point: PathBuf, root: GfsPath, options: Options) -> Result<Config, Error> {
    let too_small = |key: &str, minimum: &str| Error::BadValue {
        key: key.to_owned(),
        value: settings.shown_text(key),
        from: settings.source(key),
        expected: format!("at least {minimum}"),
    };
    let (memory_bytes, timeout) = (settings.bytes(MEMORY), settings.duration(TIMEOUT)?);
    if memory_bytes < Config::MEMORY_BYTES_MIN {
        return Err(too_small(MEMORY, &types::size(Config::MEMORY_BYTES_MIN)));
    }
    if timeout.as_secs() == 0 {
        return Err(too_small(TIMEOUT, "1s"));
    }
    let web = (settings.word("goosefs.fuse.web.bind.host"), settings.port("goosefs.fuse.web.port"));
    Ok(Config {
        client: roles::client(settings)?,
        zookeeper: crate::settings::zookeeper::ensemble(settings)?,
        source: settings.word("goosefs.fuse.fs.name"),
        spool_dir: settings.path("goosefs.fuse.spool.dir"),
        spool_bytes: settings.bytes("goosefs.fuse.spool.quota"),
        slow_request: settings.duration_or_off("goosefs.fuse.logging.threshold"),
        web: settings.switch("goosefs.fuse.web.enabled").then_some(web),
        root,
        mount_point,
        options,
        memory_bytes,
        timeout,
    })
}
