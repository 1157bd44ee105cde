//! Loads the headers of objects, which listings do not include.

use super::bound::Freshness;
use crate::FileSystem;
use master_shared::error::Error;
use master_ufs::stores::Stores;
use meta::{Headers, Status};
use types::PersistenceState;
use ufs::{Key, UnderStore};

impl FileSystem {
    /// Returns an entry's headers, and reads them from the under store if they are unknown. Returns `None` if the
    /// object was replaced or removed there.
    ///
    /// [`Freshness::Always`] also reads known headers again, because they can change while the ETag stays the same.
    pub async fn headers(&self, stores: &Stores, status: &Status, fresh: Freshness) -> Result<Option<Headers>, Error> {
        let inode = &status.spot.inode;
        let known = inode.extension().headers.as_ref();
        let asks_store = known.is_none() || (fresh == Freshness::Always && !status.is_stand_in());
        if !asks_store || inode.file().is_none_or(|file| file.persistence != PersistenceState::Persisted) {
            return Ok(Some(known.cloned().unwrap_or_default()));
        }
        let store = stores.get(status.spot.mount).map_err(|it| Error::UnderStore {
            kind: it.kind,
            reason: it.reason,
            message: it.message,
        })?;
        // A file system keeps no headers.
        if known.is_some() && !store.capabilities().etags {
            return Ok(known.cloned());
        }
        let Some(headers) = self.read_headers(&*store, status).await? else { return Ok(None) };
        // Record only the headers of object stores. A file system returns them without IO, which is cheaper than a log
        // entry.
        if store.capabilities().etags
            && known != Some(&headers)
            && let Err(error) = self.record_headers(inode.container, headers.clone()).await
        {
            tracing::debug!(path = %status.spot.path, %error, "cannot record the headers of an object");
        }
        Ok(Some(headers))
    }

    /// Returns whether the headers of a file are known only to its store.
    pub fn lacks_headers(&self, status: &Status) -> bool {
        let inode = &status.spot.inode;
        let is_persisted = inode.file().is_some_and(|file| file.persistence == PersistenceState::Persisted);
        is_persisted && inode.extension().headers.is_none() && !status.mount.has_modes()
    }

    /// Reads a file's headers without recording them. Returns `None` if the object was replaced or removed.
    pub async fn read_headers(&self, store: &dyn UnderStore, status: &Status) -> Result<Option<Headers>, Error> {
        let version = status.spot.inode.file().and_then(|file| file.fingerprint.as_ref());
        let key =
            Key::parse(&status.spot.key).map_err(|error| Error::invalid_key(error.reason(), error.to_string()))?;
        let mut headers = match store.headers(&key, version).await {
            Ok(headers) => headers,
            Err(error) if error.is_changed() || error.is_not_found() => return Ok(None),
            Err(error) => {
                return Err(Error::UnderStore {
                    kind: error.kind(),
                    reason: error.reason(),
                    message: error.to_string(),
                });
            }
        };
        // Older workers refuse to upload a generation whose headers include tags.
        headers.retain(|name, _| name != ufs::TAGS_HEADER || self.shared().has_objects());
        Ok(Some(headers))
    }
}
