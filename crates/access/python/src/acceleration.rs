//! The calls behind accelerated `s3://` paths. They fail soon in an outage, because the caller can use the store.

use crate::error::settings_exception;
use crate::reader::Reader;
use crate::runtime::{ProcessLocal, wait};
use crate::session::Client;
use crate::writer::Headers;
use client::files::{Entry, List, Lookup, ObjectKey, Result};
use client::recheck::{has_known_entries, if_present};
use client::{Error, FileStatus, Freshness};
use futures::FutureExt;
use futures::future::{BoxFuture, join_all, try_join_all};
use pyo3::prelude::*;
use pyo3::types::PyBytes;
use std::collections::HashMap;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::time::sleep;
use types::{ErrorKind, Fingerprint, FreshnessPolicy, GfsPath, PersistenceState, Right};

const PREFIX: &str = "goosefs.user.client.transparent_acceleration";
const ENDPOINT_KEYS: [&str; 2] = ["goosefs.underfs.s3.endpoint", "fs.s3a.endpoint"];
/// A call that takes this long checks that a master still responds.
const SLOW_CALL: Duration = Duration::from_millis(50);
/// More changed files than this in one directory are refreshed by a listing.
const LOOKUPS_MAX: usize = 16;

/// A client that sees files as the objects of their buckets.
#[pyclass(frozen, module = "goosefs_io._native")]
pub struct Objects {
    client: ProcessLocal<Client>,
    master_timeout: Duration,
    #[pyo3(get)]
    read_seconds: f64,
    #[pyo3(get)]
    retry_seconds: f64,
    #[pyo3(get)]
    refresh_seconds: f64,
    #[pyo3(get)]
    is_enabled: bool,
    #[pyo3(get)]
    aliases: Vec<String>,
}

#[pyclass(frozen, get_all, module = "goosefs_io._native")]
struct Namespace {
    path: String,
    uri: String,
    mount_id: u64,
    /// `None` if the namespace has recorded none, or a secured cluster hides it.
    endpoint: Option<String>,
    /// Whether the freshness lets the master give the status of files.
    is_trusted: bool,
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
            client,
        })
    }

    fn warnings(&self) -> Vec<String> {
        self.client.settings.warnings()
    }

    fn namespaces(&self, py: Python<'_>) -> PyResult<Vec<Namespace>> {
        let fs = &self.client.fs;
        let namespaces = self.call(py, async { Ok(fs.namespaces().await?) }.boxed())?;
        // Without the policies, each read checks the store.
        let policies = self.call(py, async { Ok(fs.freshness_policies().await.unwrap_or_default()) }.boxed())?;
        let described = namespaces.into_iter().map(|namespace| Namespace {
            is_trusted: matches!(
                policies.get(&namespace.path),
                Some(FreshnessPolicy::WithinMs(_) | FreshnessPolicy::Never)
            ),
            endpoint: ENDPOINT_KEYS.iter().find_map(|key| namespace.properties.get(*key).cloned()),
            mount_id: namespace.mount_id,
            path: namespace.path,
            uri: namespace.ufs_uri,
        });
        Ok(described.collect())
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

    fn open(&self, py: Python<'_>, path: &str, current: bool) -> PyResult<Option<Object>> {
        let fs = &self.client.fs;
        let options =
            Lookup { freshness: current.then_some(Freshness::NOW), access: Some(Right::READ), headers: false };
        let lookup = async { if_present(fs.files().for_reading().entry_with(&GfsPath::parse(path)?, options).await) };
        let Some(entry) = self.call(py, lookup.boxed())? else { return Ok(None) };
        let Some(object) = Object::of_entry(&entry) else { return Ok(None) };
        let reader = wait(py, async { Reader::new(fs, &entry) })?;
        Ok(Some(Object { reader: Some(Py::new(py, reader)?), ..object }))
    }

    /// Looks up objects in one batch, and reads those of at most `bytes_max` in another. Omits missing ones.
    fn read_small(&self, py: Python<'_>, paths: Vec<String>, bytes_max: u64) -> PyResult<HashMap<String, Object>> {
        let fs = &self.client.fs;
        let paths: Vec<GfsPath> = paths.iter().filter_map(|path| GfsPath::parse(path).ok()).collect();
        let mut objects = HashMap::new();
        let read = async {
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
