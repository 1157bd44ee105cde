//! Creates and looks up namespaces, which are under stores mounted at top-level names.

use super::{FileSystem, Freshness};
use crate::unpersisted::{self, Unpersisted};
use master_shared::error::Error;
use master_ufs::opener::{Opener, probe_store, settings_error, split_secrets};
use master_ufs::stores::SECRET_CONTEXT;
use meta::{CreateMount, Mount, MountSpec, Op};
use std::collections::{BTreeMap, HashMap};
use types::{ErrorKind, GfsPath, Name, OperationId, Principal, ReadPolicy, Secret, WriteType, shell_word};
use ufs::{StoreTarget, StoreUri, Verified};

/// The settings of a new namespace.
pub struct MountRequest {
    pub name: String,
    pub uri: String,
    pub read_only: bool,
    pub shared: bool,
    pub properties: HashMap<String, String>,
    pub write_policy: Option<WriteType>,
    pub read_policy: Option<ReadPolicy>,
}

/// Parses a namespace name as users write it: `data` or `/data`.
pub fn name(text: &str) -> Result<Name, Error> {
    Name::new(text.trim_matches('/')).map_err(|err| Error::Rejected(err.into()))
}

/// Formats a namespace's name as an argument of an advised command.
pub fn name_as_argument(name: &str) -> String {
    // A command would take a leading hyphen for an option, and every command also accepts the namespace's path.
    if name.is_empty() || name.starts_with('-') { shell_word(format!("/{name}")) } else { shell_word(name) }
}

impl FileSystem {
    /// Checks that the store is reachable, encrypts its secrets and mounts it. Errors include the store's own message.
    pub async fn create_mount(
        &self,
        principal: &Principal,
        operation: Option<OperationId>,
        request: MountRequest,
    ) -> Result<Verified, Error> {
        self.require_superuser(principal, "create a namespace")?;
        let name = name(&request.name)?;
        // An older master could not open the store after a failover.
        if StoreUri::parse(&request.uri).is_ok_and(|uri| !uri.scheme.is_in_release_0_3()) {
            self.shared().check_feature(meta::Feature::MORE_STORES)?;
        }
        let (mut properties, secrets) = split_secrets(request.properties);
        let probed = match self.has_run(operation).await? {
            true => Ok(None),
            false => self.verify_new_store(&request.uri, &mut properties, &secrets).await.map(Some),
        };
        let verified = probed.as_ref().ok().cloned().flatten();
        let spec = MountSpec {
            uri: verified.as_ref().map_or(request.uri, |store| store.uri.clone()),
            read_only: request.read_only,
            shared: request.shared,
            properties,
            secrets: self.seal(&secrets),
            write_policy: request.write_policy,
            read_policy: request.read_policy,
        };
        // On a secured cluster, a new namespace must not expose its store to every user.
        let create = if self.shared().config.security.is_required() { Op::CreatePrivateMount } else { Op::CreateMount };
        self.submit_after(probed, principal, operation, create(CreateMount { name, spec })).await?;
        // The namespace exists even if this fails. The background check or the next leader then adds the record.
        crate::capabilities::record_missing(self).await.ok();
        Ok(verified.unwrap_or_default())
    }

    /// Records the store's address in `properties`, and checks the store.
    async fn verify_new_store(
        &self,
        uri: &str,
        properties: &mut BTreeMap<String, String>,
        secrets: &BTreeMap<String, Secret>,
    ) -> Result<Verified, Error> {
        let target = StoreTarget::resolve(uri, properties, secrets).map_err(settings_error)?;
        properties.clone_from(&target.properties);
        self.verify_store(&target).await
    }

    /// Checks the settings that a caller has given for a store.
    pub async fn verify_store(&self, target: &StoreTarget) -> Result<Verified, Error> {
        if ufs::names_profile(&target.properties) {
            self.shared().check_feature(meta::Feature::STORE_PROFILES)?;
        }
        probe_store(target).await.map_err(|error| match error {
            // The address is probably wrong, so the client must not repeat the request until its timeout.
            Error::UnderStore { kind: ErrorKind::Unavailable | ErrorKind::Timeout, reason, message } => {
                Error::UnderStore { kind: ErrorKind::Precondition, reason, message }
            }
            other => other,
        })
    }

    /// Fails unless the caller is a superuser. `action` is named in the error.
    pub fn require_superuser(&self, principal: &Principal, action: &'static str) -> Result<(), Error> {
        Ok(self.handle.shared.authority.caller(principal).check_superuser(action)?)
    }

    /// Fails if deleting the namespace would drop the only copy of a file, or a symbolic link.
    pub async fn require_persisted(&self, principal: &Principal, name: &Name) -> Result<(), Error> {
        let path = self.mount_named(name.as_str()).await?.path;
        let root = self.status(principal, &path, Freshness::Never).await?.spot.inode.id;
        let Unpersisted { files, links } = unpersisted::find(&self.handle, root).await?;
        let files = files.example.map(|example| {
            let subject = if files.count == 1 { "file exists" } else { "files exist" };
            format!(
                "{} {subject} only in the cache and would be lost, for example {example}; close open files and run \
                 `goosefs fs persist {}`",
                files.count,
                shell_word(path.as_str())
            )
        });
        let links = links.example.map(|example| {
            let subject = if links.count == 1 { "link exists" } else { "links exist" };
            format!(
                "{} symbolic {subject} only in GooseFS and would be lost, for example {example}; links cannot be \
                 persisted, so remove them",
                links.count
            )
        });
        let losses: Vec<String> = files.into_iter().chain(links).collect();
        if losses.is_empty() {
            return Ok(());
        }
        let losses = losses.join(". Also, ");
        let name = name_as_argument(name.as_str());
        Err(Error::Refused(format!("{losses}, or discard the data with `goosefs ns delete --force {name}`")))
    }

    pub fn opener(&self) -> Opener {
        Opener { clock: self.handle.shared.clock.clone(), entropy: self.handle.shared.entropy.clone() }
    }

    pub async fn mounts(&self) -> Result<Vec<Mount>, Error> {
        self.handle.read(meta::mounts).await
    }

    pub async fn mount_named(&self, text: &str) -> Result<Mount, Error> {
        let path = GfsPath::root().join(&name(text)?).map_err(|err| Error::Rejected(err.into()))?;
        let found = self.mounts().await?.into_iter().find(|mount| mount.path == path);
        found.ok_or_else(|| Error::Rejected(meta::Reject::NoNamespace(text.to_owned())))
    }

    pub fn seal(&self, secrets: &BTreeMap<String, Secret>) -> BTreeMap<String, Vec<u8>> {
        let seal = |secret: &Secret| self.key.seal(secret.expose(), SECRET_CONTEXT.as_bytes());
        secrets.iter().map(|(name, secret)| (name.clone(), seal(secret))).collect()
    }
}
