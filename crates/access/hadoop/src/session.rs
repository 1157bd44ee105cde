//! One user's client of one cluster, configured by the Hadoop configuration, the environment and the site file.

use crate::error::{Exception, Result};
use crate::message::{Request, Response};
use crate::{handles, login, writer};
use client::guard::Guard;
use client::resumable::WriterConfig;
use client::store_map::StoreMap;
use client::{FileSystem, Security};
use kerberos::BlockingProver;
use rpc::security::Role;
use settings::client::options;
use settings::{Inputs, Settings, embedded, tls};
use std::path::PathBuf;
use std::sync::Arc;
use tokio::sync::OnceCell;

pub struct Session {
    pub guard: Arc<Guard>,
    pub writers: WriterConfig,
    pub stores: StoreMap,
    fs: FileSystem,
    /// Replaces `fs` while TLS is on, if the credential may belong to another user than the session.
    impersonating: Option<FileSystem>,
    /// `None` unless the session logs in with Kerberos or a delegation token.
    prover: Option<BlockingProver>,
    prepared: OnceCell<()>,
    inputs: Inputs,
}

impl Session {
    /// Validates the settings. Connects only at the first call.
    pub fn new(request: &mut Request) -> Result<Session> {
        let (user, authority, class_path_directory) =
            (request.text(), request.optional_text(), request.optional_text());
        let (login, is_other_user, has_own_ticket) = (handles::get(request.signed())?, request.flag(), request.flag());
        let temporary_directory = PathBuf::from(request.text());
        let mut inputs = Inputs::of_process(request.rest(|pair| (pair.text(), pair.text())));
        inputs.directories.extend(class_path_directory.map(PathBuf::from));
        embedded::skip_private_site_files(&mut inputs);
        if let Some(authority) = authority {
            embedded::use_authority(&mut inputs, &authority)?;
        }
        let mut settings = Settings::load(&inputs)?;
        settings.set_default("goosefs.security.login.username", user.clone())?;
        let mut options = options(&settings)?;
        let plaintext = options.clone().lazy(&Security::default());

        let mut security = tls::start_without_kerberos(&settings, Role::User)?;
        let uses_kerberos = settings::kerberos::is_used(&settings, &security.config());
        let prover = uses_kerberos.then(|| login::prover(&settings, token_service(&plaintext), login));
        if let Some(prover) = &prover {
            security = security.with_prover(Arc::new(prover.clone()));
        }
        let (fs, impersonating) = if is_other_user && !(uses_kerberos && has_own_ticket) {
            // A single client would gain the rights of the credential's holder when a reload turns TLS on.
            options.client.user = format!("proxy of {user}");
            (plaintext, Some(options.lazy(&security).as_user(&user)))
        } else {
            (options.lazy(&security), None)
        };
        // A task or a token renewal may start while the masters fail over.
        fs.trust_addresses();
        impersonating.iter().for_each(FileSystem::trust_addresses);
        let writers = writer::config(&settings, temporary_directory)?;
        Ok(Session {
            guard: Arc::default(),
            writers,
            stores: StoreMap::default(),
            fs,
            impersonating,
            prover,
            prepared: OnceCell::new(),
            inputs,
        })
    }

    pub fn fs(&self) -> &FileSystem {
        self.impersonating.as_ref().filter(|fs| fs.security().dials_tls()).unwrap_or(&self.fs)
    }

    /// Obtains the Kerberos tickets before the first connection. Cancel-safe.
    pub async fn prepare(&self) -> Result<()> {
        let Some(prover) = &self.prover else { return Ok(()) };
        let obtain = || async {
            let (prover, masters) = (prover.clone(), self.fs().masters().await?);
            let prepared = tokio::task::spawn_blocking(move || prover.prepare(masters)).await.map_err(Exception::io)?;
            prepared.map_err(|error| Exception::unavailable(error.to_string()))
        };
        self.prepared.get_or_try_init(obtain).await.copied()
    }
}

/// Returns the configured masters, or their location in ZooKeeper.
fn cluster_addresses(fs: &FileSystem) -> Vec<String> {
    match fs.zookeeper() {
        Some(ensemble) => vec![format!("{}{}", ensemble.address, ensemble.path)],
        None => fs.config().masters.iter().map(|(host, port)| settings::network::join(host, *port)).collect(),
    }
}

/// Returns the name of the cluster's delegation tokens. It depends on neither DNS, the leader nor the masters' order.
fn token_service(fs: &FileSystem) -> String {
    let mut addresses = cluster_addresses(fs);
    addresses.sort();
    format!("gfs://{}", addresses.join(","))
}

/// Corrects the source in a message about a setting: the Hadoop configuration takes the place of `-D` flags.
pub fn name_source(message: impl ToString) -> String {
    message.to_string().replace("(-D)", "(Hadoop configuration)")
}

/// Rereads the site file, and writes the fields of `Settings.java`.
pub fn settings(session: &Session, response: &mut Response) -> Result<()> {
    let (settings, config) = (Settings::load(&session.inputs)?, session.fs.config());
    let key = |name: &str| format!("goosefs.user.client.transparent_acceleration.{name}");
    let millis = |key: &str| settings.duration(key).map(|duration| duration.as_millis().max(1));
    let misspelled = settings.not_applied().into_iter().filter(|(name, _)| name.starts_with(&key("")));
    let warnings: Vec<_> = misspelled.map(|(_, warning)| warning).chain(settings.warnings()).map(name_source).collect();
    response
        .texts(&warnings)
        .bytes(cluster_addresses(&session.fs).join(","))
        .bytes(session.prover.as_ref().map(|_| token_service(&session.fs)).unwrap_or_default())
        .number(config.block_bytes)
        .number(session.writers.commit_interval.is_some())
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
