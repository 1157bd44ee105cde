//! Requests to the NameNode, by absolute path.
//!
//! The client library fails over when a NameNode refuses a connection or is a standby, but waits forever for one that
//! hangs. A request that stalls therefore replaces the client, and the caller's retry uses the new one.

use super::fail::failure_of;
use super::file::OpenFile;
use super::options::Options;
use crate::error::Failure;
use crate::store::Removal;
use futures::FutureExt;
use futures::future::BoxFuture;
use hdfs_native::client::{FileStatus, ListStatusIterator};
use hdfs_native::file::FileReader;
use hdfs_native::{Client, WriteOptions};
use parking_lot::Mutex;
use std::io;
use std::sync::{Arc, LazyLock};
use std::time::Duration;
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::time::timeout;

/// A request that takes this long makes later requests look for the active NameNode again.
const STALL_TIMEOUT: Duration = Duration::from_secs(8);
const IO_THREADS_MAX: usize = 8;

/// Runs the connections and checksums of all HDFS stores. Callers' runtimes may have one thread, and may end first.
static RUNTIME: LazyLock<io::Result<Runtime>> = LazyLock::new(|| {
    let threads = std::thread::available_parallelism().map_or(1, usize::from).min(IO_THREADS_MAX);
    Builder::new_multi_thread().worker_threads(threads).thread_name("hdfs-io").enable_all().build()
});

pub(super) struct NameNode {
    options: Arc<Options>,
    client: Mutex<Arc<Client>>,
    pub runtime: Handle,
}

/// The entries of one directory, in the NameNode's order.
pub(super) struct Listing<'a> {
    namenode: &'a NameNode,
    client: Arc<Client>,
    entries: ListStatusIterator,
}

impl Listing<'_> {
    pub async fn next(&self) -> Result<Option<FileStatus>, Failure> {
        self.namenode.await_request(&self.client, self.entries.next().map(Option::transpose).boxed()).await
    }
}

impl NameNode {
    pub fn new(options: Options) -> Result<NameNode, String> {
        let runtime = RUNTIME.as_ref().map_err(|error| format!("cannot start the HDFS threads: {error}"))?.handle();
        let client = Mutex::new(Arc::new(options.client(runtime)?));
        Ok(NameNode { options: Arc::new(options), client, runtime: runtime.clone() })
    }

    pub async fn status(&self, path: &str) -> Result<Option<FileStatus>, Failure> {
        let client = self.client();
        match self.await_request(&client, client.get_file_info(path).boxed()).await {
            Err(Failure::NotFound | Failure::NotDirectory) => Ok(None),
            status => status.map(Some),
        }
    }

    /// Lists a directory. The listing of a file is that file.
    pub fn list(&self, path: &str) -> Listing<'_> {
        let client = self.client();
        Listing { namenode: self, entries: client.list_status_iter(path, false), client }
    }

    /// Fetches the locations of a file's complete blocks.
    pub async fn open(&self, path: &str) -> Result<FileReader, Failure> {
        let client = self.client();
        self.await_request(&client, client.read(path).boxed()).await
    }

    /// Creates a file in an existing directory.
    pub async fn create(&self, path: &str, permission: u32, overwrite: bool) -> Result<OpenFile, Failure> {
        let options = WriteOptions {
            block_size: self.options.block_bytes,
            replication: self.options.replication,
            permission,
            overwrite,
            create_parent: false,
        };
        let client = self.client();
        let writer = self.await_request(&client, client.create(path, options).boxed()).await?;
        Ok(OpenFile::new(writer, self.runtime.clone()))
    }

    /// Opens a file for appending. A file that is still open is `AlreadyExists`.
    pub async fn append(&self, path: &str) -> Result<OpenFile, Failure> {
        let client = self.client();
        let writer = self.await_request(&client, client.append(path).boxed()).await?;
        Ok(OpenFile::new(writer, self.runtime.clone()))
    }

    /// Asks the NameNode to close a file without its writer. The file may stay open for some seconds.
    pub async fn recover_lease(&self, path: &str) -> Result<(), Failure> {
        let client = self.client();
        self.await_request(&client, client.recover_lease(path).boxed()).await.map(drop)
    }

    pub async fn set_replication(&self, path: &str, replication: u32) -> Result<(), Failure> {
        let client = self.client();
        self.await_request(&client, client.set_replication(path, replication).boxed()).await.map(drop)
    }

    pub async fn make_dirs(&self, path: &str, permission: u32) -> Result<(), Failure> {
        let client = self.client();
        self.await_request(&client, client.mkdirs(path, permission, true).boxed()).await
    }

    /// Renames atomically. Unless `replace` is set, an existing target is `AlreadyExists`.
    pub async fn rename(&self, from: &str, to: &str, replace: bool) -> Result<(), Failure> {
        let client = self.client();
        self.await_request(&client, client.rename(from, to, replace).boxed()).await
    }

    /// Deletes a file or an empty directory, bypassing the trash.
    pub async fn delete(&self, path: &str) -> Result<Removal, Failure> {
        let client = self.client();
        let existed = self.await_request(&client, client.delete(path, false).boxed()).await?;
        Ok(if existed { Removal::Deleted } else { Removal::Missing })
    }

    /// Leaves a name that is `None` or empty unchanged.
    pub async fn set_owner(&self, path: &str, owner: Option<&str>, group: Option<&str>) -> Result<(), Failure> {
        let [owner, group] = [owner, group].map(|name| name.filter(|name| !name.is_empty()));
        if owner.is_none() && group.is_none() {
            return Ok(());
        }
        let client = self.client();
        self.await_request(&client, client.set_owner(path, owner, group).boxed()).await
    }

    pub async fn set_permission(&self, path: &str, permission: u32) -> Result<(), Failure> {
        let client = self.client();
        self.await_request(&client, client.set_permission(path, permission).boxed()).await
    }

    pub async fn set_times(&self, path: &str, mtime_ms: u64, atime_ms: u64) -> Result<(), Failure> {
        let client = self.client();
        self.await_request(&client, client.set_times(path, mtime_ms, atime_ms).boxed()).await
    }

    fn client(&self) -> Arc<Client> {
        self.client.lock().clone()
    }

    /// Waits for a request on `client`, and replaces that client if the request stalls.
    async fn await_request<T>(
        &self,
        client: &Arc<Client>,
        mut request: BoxFuture<'_, hdfs_native::Result<T>>,
    ) -> Result<T, Failure> {
        if let Ok(outcome) = timeout(STALL_TIMEOUT, &mut request).await {
            return outcome.map_err(failure_of);
        }
        self.replace(client).await;
        request.await.map_err(failure_of)
    }

    async fn replace(&self, stalled: &Arc<Client>) {
        if !Arc::ptr_eq(&self.client(), stalled) {
            return;
        }
        let (options, runtime) = (self.options.clone(), self.runtime.clone());
        let created = self.runtime.spawn_blocking(move || options.client(&runtime)).await;
        match created.unwrap_or_else(|error| Err(error.to_string())) {
            Ok(new_client) => {
                let mut current = self.client.lock();
                if Arc::ptr_eq(&current, stalled) {
                    tracing::warn!("the HDFS NameNode does not respond; reconnecting");
                    *current = Arc::new(new_client);
                }
            }
            Err(error) => tracing::warn!(%error, "the HDFS NameNode does not respond, and reconnecting failed"),
        }
    }
}
