//! Builds the configuration of a FUSE mount.

use crate::settings::{Error, Settings};
use ::fuse::{Config, Options};
use std::path::PathBuf;
use types::GfsPath;

const MEMORY: &str = "goosefs.fuse.memory.budget";
const SESSION_TIMEOUT: &str = "goosefs.fuse.session.timeout";
const TIMEOUT: &str = "goosefs.fuse.request.timeout";

pub fn build(settings: &Settings, mount_point: PathBuf, root: GfsPath, options: Options) -> Result<Config, Error> {
    let bad_value = |key: &str, expected: String| Error::BadValue {
        key: key.to_owned(),
        value: settings.shown_text(key),
        from: settings.source(key),
        expected,
    };
    let timeout = settings.duration(TIMEOUT)?;
    if settings.bytes(MEMORY) < Config::MEMORY_BYTES_MIN {
        return Err(bad_value(MEMORY, format!("at least {}", types::size(Config::MEMORY_BYTES_MIN))));
    }
    if timeout.as_secs() == 0 {
        return Err(bad_value(TIMEOUT, "at least 1s".into()));
    }
    let session_timeout = settings.duration(SESSION_TIMEOUT)?;
    if !(2_000..=600_000).contains(&session_timeout.as_millis()) {
        return Err(bad_value(SESSION_TIMEOUT, "between 2s and 10min".into()));
    }
    let web = (settings.word("goosefs.fuse.web.bind.host"), settings.port("goosefs.fuse.web.port"));
    Ok(Config {
        cluster: crate::settings::client::options(settings)?,
        cluster_settings: Default::default(),
        source: settings.word("goosefs.fuse.fs.name"),
        spool_dir: settings.path("goosefs.fuse.spool.dir"),
        spool_bytes: settings.bytes("goosefs.fuse.spool.quota"),
        stream_copy_bytes: settings.bytes("goosefs.fuse.spool.stream.limit"),
        commit_interval: settings.duration_or_off("goosefs.fuse.commit.interval"),
        session_timeout,
        slow_request: settings.duration_or_off("goosefs.fuse.logging.threshold"),
        web: settings.switch("goosefs.fuse.web.enabled").then_some(web),
        root,
        mount_point,
        replaces_stale_mount: false,
        options,
        memory_bytes: settings.bytes(MEMORY),
        timeout,
    })
}
