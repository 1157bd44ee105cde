//! The volumes that are published on this node. Publishing and unpublishing are idempotent, and neither is cancel-safe.

use super::{Mount, PluginConfig, Usage};
use crate::state::{VolumeDir, if_exists};
use crate::volume_id::VolumeId;
use crate::{Error, Volume};
use parking_lot::Mutex;
use std::collections::{HashMap, HashSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

/// Longer than a daemon waits for a master, and shorter than the two minutes that the kubelet waits for a call.
const DAEMON_TIMEOUT: Duration = Duration::from_secs(90);
const USAGE_TIMEOUT: Duration = Duration::from_secs(30);

pub(super) struct Volumes<M> {
    state_dir: PathBuf,
    count_max: u16,
    by_target: Mutex<HashMap<PathBuf, Arc<Published<M>>>>,
    /// The targets with a call in progress.
    busy: Mutex<HashSet<PathBuf>>,
}

struct Published<M> {
    volume: Volume,
    directory: VolumeDir,
    mount: M,
}

/// Excludes other calls for a target until it is dropped.
struct Call<'a> {
    busy: &'a Mutex<HashSet<PathBuf>>,
    target: &'a Path,
}

impl<M: Mount> Volumes<M> {
    /// Takes over the volumes of the previous plugin.
    pub fn recover(config: &PluginConfig) -> Result<Volumes<M>, Error> {
        let (state_dir, count_max) = (config.state_dir.clone(), config.volumes_max);
        let volumes = Volumes { state_dir, count_max, by_target: Mutex::default(), busy: Mutex::default() };
        for directory in VolumeDir::list(&config.state_dir)? {
            match directory.volume()? {
                Some(volume) => {
                    drop(volumes.insert(M::listen(&directory.socket(), &volume.target)?, volume, directory))
                }
                None => directory.remove()?,
            }
        }
        Ok(volumes)
    }

    pub fn depend_on_this_process(&self) -> bool {
        self.by_target.lock().values().any(|published| published.mount.is_last_holder())
    }

    /// Mounts a volume. The kubelet repeats the call while the pod runs, which updates the credential.
    pub async fn publish(&self, volume: &Volume, credential: &str) -> Result<(), Error> {
        let _call = self.begin_call(&volume.target)?;
        let existing = self.by_target.lock().get(&volume.target).cloned();
        if let Some(existing) = existing {
            if !existing.mount.is_lost().await {
                return existing.update(volume, credential).await;
            }
            tracing::warn!(pod = volume.pod, "mounting a lost volume again; its containers must restart to use it");
        }
        self.unmount(&volume.target)?;
        let created = self.create(volume, credential).await;
        match created {
            Ok(()) => tracing::info!(pod = volume.pod, path = volume.path, options = volume.options, "published"),
            // The kubelet does not unpublish a volume whose publication has failed.
            Err(_) => self.remove(&volume.target)?,
        }
        created
    }

    pub fn unpublish(&self, target: &Path) -> Result<(), Error> {
        let _call = self.begin_call(target)?;
        self.remove(target)
    }

    /// Returns the options of the volume that is published at `target`.
    pub fn options_at(&self, target: &Path) -> Option<String> {
        self.by_target.lock().get(target).map(|published| published.volume.options.clone())
    }

    /// Returns the statistics of a volume, without delaying other calls for it. Cancel-safe.
    pub async fn usage(&self, id: &str, target: &Path) -> Result<Usage, Error> {
        let published = self.by_target.lock().get(target).cloned();
        let Some(published) = published.filter(|published| published.volume.id == id) else {
            return Err(Error::NotFound(format!("the volume {id} is not published at {}", target.display())));
        };
        let usage = match VolumeId::parse(id) {
            Some(_) => tokio::time::timeout(USAGE_TIMEOUT, published.mount.tree_usage()).await,
            // A static or inline volume may be a whole data lake, which a count would list.
            None => tokio::time::timeout(USAGE_TIMEOUT, published.mount.cache_usage()).await,
        };
        usage.map_err(|_| Error::NoUsage(target.to_owned()))?
    }

    /// Counts like the scheduler, so that a pod which it has placed can start: a PersistentVolume counts once for all
    /// its pods. The scheduler ignores inline volumes, so their limit applies to each pod.
    fn check_limit(&self, volume: &Volume) -> Result<(), Error> {
        let by_target = self.by_target.lock();
        let others: HashSet<&str> = by_target
            .values()
            .map(|published| &published.volume)
            .filter(|other| other.id != volume.id && other.is_inline == volume.is_inline)
            .filter(|other| !volume.is_inline || other.pod == volume.pod)
            .map(|other| other.id.as_str())
            .collect();
        if others.len() < usize::from(self.count_max) {
            return Ok(());
        }
        Err(if volume.is_inline { Error::TooManyInline(self.count_max) } else { Error::TooMany(self.count_max) })
    }

    async fn create(&self, volume: &Volume, credential: &str) -> Result<(), Error> {
        self.check_limit(volume)?;
        fs::create_dir_all(&volume.target).map_err(Error::system("create", &volume.target))?;
        let directory = VolumeDir::create(&self.state_dir)?;
        let mount = M::listen(&directory.socket(), &volume.target).inspect_err(|_| drop(directory.remove()))?;
        let published = self.insert(mount, volume.clone(), directory);
        published.mount.mount(&volume.options)?;
        published.directory.write_credential(credential)?;
        published.directory.write_volume(volume)?;
        published.established().await
    }

    fn insert(&self, mount: M, volume: Volume, directory: VolumeDir) -> Arc<Published<M>> {
        let published = Arc::new(Published { volume, directory, mount });
        self.by_target.lock().insert(published.volume.target.clone(), published.clone());
        published
    }

    /// Unmounts, and removes the mount point only if it is empty, so that no data can be deleted.
    fn remove(&self, target: &Path) -> Result<(), Error> {
        self.unmount(target)?;
        if_exists(fs::remove_dir(target)).map(drop).map_err(Error::system("remove", target))
    }

    fn unmount(&self, target: &Path) -> Result<(), Error> {
        M::unmount(target)?;
        let mut by_target = self.by_target.lock();
        by_target.get(target).map_or(Ok(()), |published| published.directory.remove())?;
        by_target.remove(target);
        Ok(())
    }

    fn begin_call<'a>(&'a self, target: &'a Path) -> Result<Call<'a>, Error> {
        if !self.busy.lock().insert(target.to_owned()) {
            return Err(Error::InProgress(target.to_owned()));
        }
        Ok(Call { busy: &self.busy, target })
    }
}

impl<M: Mount> Published<M> {
    async fn update(&self, volume: &Volume, credential: &str) -> Result<(), Error> {
        if volume.id != self.volume.id || volume.path != self.volume.path || volume.login != self.volume.login {
            return Err(Error::Conflict(volume.target.clone()));
        }
        self.directory.write_credential(credential)?;
        self.established().await
    }

    async fn established(&self) -> Result<(), Error> {
        tokio::time::timeout(DAEMON_TIMEOUT, self.mount.established()).await.unwrap_or(Err(Error::NoDaemon))
    }
}

impl Drop for Call<'_> {
    fn drop(&mut self) {
        self.busy.lock().remove(self.target);
    }
}
