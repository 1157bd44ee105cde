//! Builds a client's configuration from the settings.

use super::network::masters;
use super::{Error, Role, Settings, security, stores, zookeeper};
use client::{Auth, ClientConfig, ClientOptions};
use types::{ChecksumKind, LoadMetadata, WriteType};

pub const CHECKSUM: &str = "goosefs.user.streaming.writer.checksum.type";
pub const READ_TYPE: &str = "goosefs.user.file.readtype.default";
pub const SHORT_CIRCUIT: &str = "goosefs.user.short.circuit.enabled";
pub const PASSIVE_CACHE: &str = "goosefs.user.file.passive.cache.enabled";
pub const NODE_NAME: &str = "goosefs.node.name";
pub const ZONE: &str = "goosefs.zone";
pub const READ_CHUNK: &str = "goosefs.user.streaming.reader.chunk.size.bytes";
pub(super) const WRITE_CHUNK: &str = "goosefs.user.network.data.transfer.chunk.size";
/// The maximum chunk size. A chunk is sent in one message, and the official servers reject messages of 4 MiB.
pub(super) const CHUNK_BYTES_MAX: u64 = (4 << 20) - (64 << 10);
pub(super) const AUTH: &str = "goosefs.security.authentication.type";
const REPLICAS_MIN: &str = "goosefs.user.file.replication.durable.min";
pub const LOGIN: &str = "goosefs.security.login.username";

/// Builds the options of every kind of client: commands, mounts, gateways, relays and the Hadoop client.
pub fn options(settings: &Settings) -> Result<ClientOptions, Error> {
    let mut options = ClientOptions::from(client(settings)?);
    options.zookeeper = zookeeper::ensemble(settings)?;
    options.short_circuit = settings.switch(SHORT_CIRCUIT);
    options.passive_cache = settings.switch(PASSIVE_CACHE);
    options.node = settings.word_if_set(NODE_NAME);
    options.zone = settings.word_if_set(ZONE);
    Ok(options)
}

/// Builds the [`ClientOptions::client`] part of the [`options`].
pub fn client(settings: &Settings) -> Result<ClientConfig, Error> {
    security::check(settings, Role::Client)?;
    let write_type = settings.word_if_set("goosefs.user.file.writetype.default");
    let load = match settings.word("goosefs.user.file.metadata.load.type").as_str() {
        "NEVER" => LoadMetadata::Never,
        "ALWAYS" => LoadMetadata::Always,
        _ => LoadMetadata::Once,
    };
    let checksum = match settings.word(CHECKSUM).as_str() {
        "NULL" => ChecksumKind::Null,
        _ => ChecksumKind::Crc32c,
    };
    let (replicas, replicas_min) =
        (size(settings, "goosefs.user.file.replication.durable"), size(settings, REPLICAS_MIN));
    if replicas_min > replicas {
        let reason = "it must not exceed goosefs.user.file.replication.durable";
        return Err(settings.unusable(REPLICAS_MIN, reason));
    }
    Ok(ClientConfig {
        masters: masters(settings, "goosefs.master.rpc.port"),
        user: user(settings)?,
        auth: if is_nosasl(settings)? { Auth::Nosasl } else { Auth::Simple },
        connect_timeout: settings.duration("goosefs.user.network.rpc.connect.timeout")?,
        rpc_timeout: settings.duration("goosefs.user.network.rpc.timeout")?,
        polling_timeout: settings.duration("goosefs.user.master.polling.timeout")?,
        data_timeout: settings.duration("goosefs.user.streaming.data.timeout")?,
        write_chunk_bytes: chunk_bytes(settings, WRITE_CHUNK)?,
        read_chunk_bytes: chunk_bytes(settings, READ_CHUNK)?,
        prefetch_window: small(settings, "goosefs.user.streaming.reader.max.prefetch.window"),
        block_bytes: positive_bytes(settings, "goosefs.user.block.size.bytes.default")?,
        write_type: write_type
            .map(|name| WriteType::from_name(&name).expect("the settings table allows only known write types")),
        checksum,
        read_caches: settings.word(READ_TYPE) != "NO_CACHE",
        load,
        sync_interval: settings.duration_or_off("goosefs.user.file.metadata.sync.interval"),
        replicas,
        replicas_min,
        persist_wait: settings.duration_or_off("goosefs.user.file.persistence.initial.wait.time"),
        persist_on_rename: settings.switch("goosefs.user.file.persist.on.rename"),
        read_workers: size(settings, "goosefs.user.file.read.max.node.retry"),
        check_replicas: size(settings, "goosefs.user.file.check.block.replicas"),
        worker_remain_bytes: settings.bytes("goosefs.user.block.worker.available.min.remain.bytes"),
        worker_remain_ratio: settings.ratio("goosefs.user.block.worker.available.min.remain.ratio"),
        stores: stores::client_stores(settings)?,
        store_patience: settings.duration("goosefs.user.client.transparent_acceleration.patience")?,
    })
}

/// Returns a count setting as a `usize`, saturating at the type's maximum.
pub fn size(settings: &Settings, key: &str) -> usize {
    usize::try_from(settings.count(key)).unwrap_or(usize::MAX)
}

/// Returns a count setting as a `u32`, saturating at the type's maximum.
pub fn small(settings: &Settings, key: &str) -> u32 {
    u32::try_from(settings.count(key)).unwrap_or(u32::MAX)
}

fn chunk_bytes(settings: &Settings, key: &str) -> Result<usize, Error> {
    let bytes = positive_bytes(settings, key)?.min(CHUNK_BYTES_MAX);
    Ok(usize::try_from(bytes).expect("the size is at most CHUNK_BYTES_MAX"))
}

fn positive_bytes(settings: &Settings, key: &str) -> Result<u64, Error> {
    match settings.bytes(key) {
        0 => Err(settings.unusable(key, "it must be at least 1 byte")),
        bytes => Ok(bytes),
    }
}

pub fn is_nosasl(settings: &Settings) -> Result<bool, Error> {
    match settings.word(AUTH).as_str() {
        "NOSASL" => Ok(true),
        "SIMPLE" | "KERBEROS" => Ok(false),
        _ => Err(settings.unusable(AUTH, "it is not supported; use SIMPLE, NOSASL or KERBEROS")),
    }
}

/// Returns the user that a client acts as.
fn user(settings: &Settings) -> Result<String, Error> {
    let user = settings.word_if_set(LOGIN).unwrap_or_else(process_user);
    if user.contains('\0') {
        return Err(settings.unusable(LOGIN, "a user name must not contain NUL"));
    }
    Ok(user)
}

/// Returns the name of this process's user. Looks up the effective user id in `/etc/passwd`, and falls back to `$USER`
/// and then to the id itself.
pub fn process_user() -> String {
    let uid = rustix::process::geteuid().as_raw();
    let passwd = std::fs::read_to_string("/etc/passwd").unwrap_or_default();
    let name_of_uid = passwd.lines().find_map(|line| {
        let mut fields = line.split(':');
        let name = fields.next()?;
        (fields.nth(1)?.parse() == Ok(uid)).then(|| name.to_owned())
    });
    name_of_uid
        .or_else(|| std::env::var("USER").ok().filter(|user| !user.is_empty()))
        .unwrap_or_else(|| uid.to_string())
}
