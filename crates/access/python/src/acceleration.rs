//! The calls behind accelerated `s3://` paths. They fail soon in an outage, because the caller can use the store.

use crate::error::settings_exception;
use crate::reader::Reader;
use crate::runtime::{ProcessLocal, wait};
use crate::session::Client;
use crate::writer::Headers;
use client::files::{Entry, List, Lookup, ObjectKey, Result};
use client::recheck::{has_known_entries, if_present};
use client::store_map::{self, StoreMap};
use client::{Error, FileStatus, Freshness};
use futures::FutureExt;
use futures::future::{BoxFuture, join_all, try_join_all};
use pyo3::prelude::*;
use pyo3::types::PyBytes;
use settings::{Source, network, zookeeper};
use std::collections::HashMap;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::time::sleep;
use types::{ErrorKind, Fingerprint, GfsPath, PersistenceState, Right};

const PREFIX: &str = "goosefs.user.client.transparent_acceleration";
/// The settings that say where a cluster is.
const ADDRESS_KEYS: [&str; 5] = [
    "goosefs.master.rpc.addresses",
    "goosefs.master.hostname",
    "goosefs.master.rpc.port",
    network::GROUP,
    zookeeper::ENABLED,
];
/// A call that takes this long checks that a master still responds.
const SLOW_CALL: Duration = Duration::from_millis(50);
/// More changed files than this in one directory are refreshed by a listing.
const LOOKUPS_MAX: usize = 16;

/// A client that sees files as the objects of their buckets.
#[pyclass(frozen, module = "goosefs_io._native")]
pub struct Objects {
    client: ProcessLocal<Client>,
    stores: ProcessLocal<StoreMap>,
    aliases: Vec<String>,
    master_timeout: Duration,
    #[pyo3(get)]
    read_seconds: f64,
    #[pyo3(get)]
    retry_seconds: f64,
    #[pyo3(get)]
    refresh_seconds: f64,
    #[pyo3(get)]
    is_enabled: bool,
    /// Whether any setting names the cluster.
    #[pyo3(get)]
    is_configured: bool,
}

/// See [`store_map::Route`].
#[pyclass(frozen, get_all, module = "goosefs_io._native")]
struct Route {
    path: String,
    mount_id: u64,
    has_explicit_freshness: bool,
    is_trusted: bool,
    store: &'static str,
}

/// One version of an object. Each call fills only the optional fields that it has looked up.
#[pyclass(frozen, get_all, module = "goosefs_io._native")]
#[derive(Default)]
struct Object {
    etag: String,
    size: u64,
    mount_id: i64,
    is_cached: bool,
    /// The modification time, if the store has reported it.
    stored_seconds: Option<i64>,
    headers: Headers,
    reader: Option<Py<Reader>>,
    content: Option<Py<PyBytes>>,
}

#[pymethods]
impl Objects {
    #[new]
    fn new(py: Python<'_>, authority: String, flags: Vec<(String, String)>) -> PyResult<Objects> {
        let client = ProcessLocal::new(Client::new(py, authority, flags)?);
        let settings = &client.settings;
        let duration = |key: &str| settings.duration(key).map_err(|error| settings_exception(py, &error));
        Ok(Objects {
            master_timeout: duration(&format!("{PREFIX}.timeout"))?,
            read_seconds: duration(&format!("{PREFIX}.read.timeout"))?.as_secs_f64(),
            retry_seconds: duration(&format!("{PREFIX}.retry.interval"))?.as_secs_f64(),
            refresh_seconds: duration("goosefs.user.client.namespace.refresh.interval")?.as_secs_f64(),
            is_enabled: settings.switch(&format!("{PREFIX}.enabled")),
            aliases: settings.list(&format!("{PREFIX}.aliases")),
            is_configured: ADDRESS_KEYS.iter().any(|key| settings.source(key) != Source::Default),
            stores: ProcessLocal::new(StoreMap::default()),
            client,
        })
    }

    fn warnings(&self) -> Vec<String> {
        self.client.settings.warnings()
    }

    /// Returns the configured masters, or their ZooKeeper ensemble.
    fn address(&self) -> String {
        let fs = &self.client.fs;
        let masters: Vec<_> = fs.config().masters.iter().map(|(host, port)| network::join(host, *port)).collect();
        fs.zookeeper().map_or_else(|| masters.join(","), |ensemble| ensemble.address.clone())
    }

    /// Reloads the map from URIs to paths, and returns its warnings.
    fn load_routes(&self, py: Python<'_>) -> PyResult<Vec<String>> {
        self.call(py, async { Ok(self.stores.load(&self.client.fs, &self.aliases).await?) }.boxed())
    }

    fn route(&self, uri: &str, endpoint: Option<&str>) -> Option<Route> {
        self.stores.resolve(uri, endpoint).map(Route::from)
    }

    fn confirm_store(&self, mount_id: u64, endpoint: Option<&str>) {
        self.stores.confirm(mount_id, endpoint);
    }

    fn ping_workers(&self, py: Python<'_>) -> PyResult<()> {
        self.call(py, async { Ok(self.client.fs.ping_workers().await?) }.boxed())
    }

    /// Describes an object that the master already knows.
    fn status(&self, py: Python<'_>, path: &str, headers: bool) -> PyResult<Option<Object>> {
        let fs = &self.client.fs;
        let lookup = async {
            let key = ObjectKey { path: GfsPath::parse(path)?, is_marker: false };
            if if_present(fs.status_with(&key.path, Freshness::KNOWN).await)?.is_none_or(|status| status.folder) {
                return Ok(None);
            }
            if_present(fs.files().object(&key, Lookup { headers, ..Lookup::default() }).await)
        };
        let Some(entry) = self.call(py, lookup.boxed())? else { return Ok(None) };
        Ok(Object::of_entry(&entry))
    }

    /// Opens the version that the master has, without a request to the store.
    fn open_known(&self, py: Python<'_>, path: &str) -> PyResult<Option<Object>> {
        self.open(py, path, Some(Freshness::KNOWN))
    }

    /// Opens a known object at the version that the namespace's freshness allows.
    fn open_fresh(&self, py: Python<'_>, path: &str) -> PyResult<Option<Object>> {
        let known = async { if_present(self.client.fs.status_with(&GfsPath::parse(path)?, Freshness::KNOWN).await) };
        if self.call(py, known.boxed())?.is_some() { self.open(py, path, None) } else { Ok(None) }
    }

    /// Opens the version that the namespace's store has now.
    fn open_current(&self, py: Python<'_>, path: &str) -> PyResult<Option<Object>> {
        self.open(py, path, Some(Freshness::NOW))
    }

    /// Looks up objects in one batch, and reads those of at most `bytes_max` in another. Omits missing ones.
    ///
    /// The master asks the store only about the `existing` paths, and about those of the `others` that it knows.
    fn read_small(
        &self,
        py: Python<'_>,
        existing: Vec<String>,
        others: Vec<String>,
        bytes_max: u64,
    ) -> PyResult<HashMap<String, Object>> {
        let fs = &self.client.fs;
        let parse = |paths: Vec<String>| Vec::from_iter(paths.iter().filter_map(|path| GfsPath::parse(path).ok()));
        let mut paths = parse(existing);
        let others = parse(others);
        let mut objects = HashMap::new();
        let read = async {
            if !others.is_empty() {
                paths.extend(fs.statuses_with(&others, Freshness::KNOWN).await?.into_keys());
            }
            let mut small = Vec::new();
            for (path, status) in fs.statuses(&paths).await? {
                let Some(object) = Object::of(&status) else { continue };
                if object.size <= bytes_max {
                    small.push(fs.open_pinned(status)?);
                }
                objects.insert(path.to_string(), object);
            }
            let contents = fs.read_whole(&Vec::from_iter(&small)).await;
            Ok(small.iter().map(|file| file.status().path.to_string()).zip(contents).collect::<Vec<_>>())
        };
        for (path, content) in self.call(py, read.boxed())? {
            let content = content.ok().map(|data| PyBytes::new(py, &data).unbind());
            objects.entry(path).and_modify(|object| object.content = content);
        }
        Ok(objects)
    }

    /// Makes the master compare the known ones of these files, which are in `directory`, with the store.
    fn refresh(&self, py: Python<'_>, directory: &str, paths: Vec<String>) -> PyResult<()> {
        let fs = &self.client.fs;
        let refresh_file = |path: String| async move {
            let path = GfsPath::parse(&path)?;
            if if_present(fs.status_with(&path, Freshness::KNOWN).await)?.is_some() {
                if_present(fs.status_with(&path, Freshness::NOW).await)?;
            }
            Result::Ok(())
        };
        let refresh = async {
            let directory = GfsPath::parse(directory)?;
            if paths.len() <= LOOKUPS_MAX {
                try_join_all(paths.into_iter().map(refresh_file)).await?;
            } else if has_known_entries(fs, &directory).await? {
                let options = List { limit: 1, freshness: Some(Freshness::NOW), ..List::default() };
                if_present(fs.files().list(&directory, &options).await)?;
            }
            Ok(())
        };
        self.call(py, refresh.boxed())
    }
}

impl Objects {
    fn open(&self, py: Python<'_>, path: &str, freshness: Option<Freshness>) -> PyResult<Option<Object>> {
        let fs = &self.client.fs;
        let options = Lookup { freshness, access: Some(Right::READ), headers: false };
        let lookup = async { if_present(fs.files().for_reading().entry_with(&GfsPath::parse(path)?, options).await) };
        let Some(entry) = self.call(py, lookup.boxed())? else { return Ok(None) };
        let Some(object) = Object::of_entry(&entry) else { return Ok(None) };
        let reader = wait(py, async { Reader::new(fs, &entry) })?;
        Ok(Some(Object { reader: Some(Py::new(py, reader)?), ..object }))
    }

    /// Runs `work`, which may wait for the store, as long as a master answers other requests in time.
    fn call<T: Send>(&self, py: Python<'_>, work: BoxFuture<'_, Result<T>>) -> PyResult<T> {
        wait(py, async {
            tokio::select! {
                biased;
                result = work => result,
                error = self.outage() => Err(error.into()),
            }
        })
    }

    fn outage(&self) -> BoxFuture<'_, Error> {
        Box::pin(async {
            let root = GfsPath::root();
            sleep(SLOW_CALL).await;
            let message = loop {
                tokio::select! {
                    biased;
                    _ = self.client.fs.status_with(&root, Freshness::KNOWN) => sleep(self.master_timeout).await,
                    true = self.are_masters_down() => break "none accepts connections".to_owned(),
                    () = sleep(self.master_timeout) => break format!("no response within {:?}", self.master_timeout),
                }
            };
            Error::Refused { verb: "reach", subject: "a master".into(), kind: ErrorKind::Unavailable, message }
        })
    }

    /// Saves each new loader worker the whole timeout, during which the client would try to connect.
    async fn are_masters_down(&self) -> bool {
        sleep(SLOW_CALL).await;
        let Ok(masters) = self.client.fs.masters().await else { return false };
        join_all(masters.into_iter().map(TcpStream::connect)).await.iter().all(std::io::Result::is_err)
    }
}

impl From<store_map::Route> for Route {
    fn from(route: store_map::Route) -> Route {
        Route {
            mount_id: route.mount_id,
            has_explicit_freshness: route.has_explicit_freshness,
            is_trusted: route.is_trusted(),
            store: route.store.name(),
            path: route.path,
        }
    }
}

impl Object {
    /// Returns `None` unless the file has the content of an object in a bucket.
    fn of(status: &FileStatus) -> Option<Object> {
        let Fingerprint::Etag(etag) = Fingerprint::parse(&status.fingerprint)? else { return None };
        let is_object = status.completed && !status.folder && status.persistence == PersistenceState::Persisted;
        let is_cached = status.cached_percent == 100;
        is_object.then(|| Object {
            etag,
            size: status.length,
            mount_id: status.mount_id,
            is_cached,
            ..Object::default()
        })
    }

    fn of_entry(entry: &Entry) -> Option<Object> {
        Some(Object {
            stored_seconds: entry.stored.filter(|_| !entry.is_stored_estimated).map(|time| time.0 / 1000),
            headers: entry.headers.clone().into_iter().flatten().chain(entry.storage.clone()).collect(),
            ..Object::of(&entry.status)?
        })
    }
}
