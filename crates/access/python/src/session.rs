//! A client of one cluster, and its calls that take paths.

use crate::batch::{self, Slice};
use crate::changes::{self, REMOVE};
use crate::error::settings_exception;
use crate::reader::Reader;
use crate::runtime::{ProcessLocal, wait};
use crate::writer::{self, Headers, Writer};
use client::files::{Change, Condition, Dating, Entry, Existing, List, Lookup, Time};
use client::guard::Guard;
use client::recheck::{Needs, recheck};
use client::resumable::{Spool, WriterConfig};
use client::{FileStatus, FileSystem, Freshness, MakeDirectory, Remove};
use pyo3::prelude::*;
use pyo3::types::PyDict;
use rpc::security::Role;
use settings::{Inputs, Settings, embedded, tls};
use std::sync::Arc;
use types::{GfsPath, Mode, Right};

#[pyclass(frozen, module = "goosefs_io._native")]
pub struct Session {
    state: ProcessLocal<State>,
}

pub struct State {
    pub fs: FileSystem,
    pub guard: Arc<Guard>,
    pub writers: WriterConfig,
    pub replacement_spool: Arc<Spool>,
    warnings: Vec<String>,
}

#[pymethods]
impl Session {
    #[new]
    fn new(py: Python<'_>, authority: String, flags: Vec<(String, String)>) -> PyResult<Session> {
        let Client { fs, settings } = Client::new(py, authority, flags)?;
        // A loader process may start while the masters fail over.
        fs.trust_addresses();
        let writers = writer::config(&settings, fs.config().polling_timeout);
        let replacement_spool = writer::replacement_spool(&settings, &writers);
        let state = State { fs, guard: Arc::default(), writers, replacement_spool, warnings: settings.warnings() };
        Ok(Session { state: ProcessLocal::new(state) })
    }

    fn warnings(&self) -> Vec<String> {
        self.state.warnings.clone()
    }

    fn master_hosts(&self) -> Vec<String> {
        self.state.fs.config().masters.iter().map(|(host, _)| host.clone()).collect()
    }

    fn namespace_paths(&self, py: Python<'_>) -> PyResult<Vec<String>> {
        wait(py, async { Ok(self.state.fs.namespaces().await?.into_iter().map(|namespace| namespace.path).collect()) })
    }

    #[pyo3(signature = (path, current = false, dated = false))]
    fn info<'py>(&self, py: Python<'py>, path: &str, current: bool, dated: bool) -> PyResult<Bound<'py, PyDict>> {
        let lookup = Lookup { freshness: current.then_some(Freshness::NOW), ..Lookup::default() };
        let entry = wait(py, async { self.state.fs.files().entry_with(&GfsPath::parse(path)?, lookup).await })?;
        self.describe_entry(py, entry, dated)
    }

    fn entries<'py>(
        &self,
        py: Python<'py>,
        path: &str,
        current: bool,
        dated: bool,
    ) -> PyResult<Vec<Bound<'py, PyDict>>> {
        let mut entries = Vec::new();
        let mut list = List { freshness: current.then_some(Freshness::NOW), ..List::default() };
        loop {
            let page = wait(py, async { self.state.fs.files().list(&GfsPath::parse(path)?, &list).await })?;
            for entry in page.entries {
                entries.push(self.describe_entry(py, entry, dated)?);
            }
            list.after = page.next;
            if list.after.is_none() {
                return Ok(entries);
            }
            py.check_signals()?;
        }
    }

    fn make_directory(&self, py: Python<'_>, path: &str, umask: u16, parents: bool, exist_ok: bool) -> PyResult<()> {
        let options = MakeDirectory { recursive: parents, allow_exists: exist_ok, mode: Mode::new(0o777) };
        let files = self.state.fs.files().with_umask(umask);
        wait(py, async {
            let path = GfsPath::parse(path)?;
            recheck(&self.state.fs, &path, Needs::Type).await?;
            files.make_directory(&path, options).await.map(drop)
        })
    }

    fn touch(&self, py: Python<'_>, path: &str) -> PyResult<()> {
        let change = Change { modified: Some(Time::Now), accessed: Some(Time::Now), ..Change::default() };
        wait(py, async { self.state.fs.files().change(&GfsPath::parse(path)?, change).await.map(drop) })
    }

    fn remove(&self, py: Python<'_>, path: &str, recursive: bool) -> PyResult<()> {
        let State { fs, guard, .. } = &*self.state;
        wait(py, async {
            let path = GfsPath::parse(path)?;
            recheck(fs, &path, if recursive { Needs::Tree } else { Needs::Emptiness }).await?;
            guard.check(fs, &path, REMOVE, Freshness::KNOWN).await?;
            fs.files().remove(&path, Remove { recursive, unchecked: recursive, goosefs_only: false }).await
        })
    }

    fn remove_files<'py>(&self, py: Python<'py>, paths: Vec<String>) -> PyResult<Bound<'py, PyDict>> {
        let outcomes = PyDict::new(py);
        for (path, outcome) in wait(py, changes::remove_files(&self.state, &paths))? {
            outcomes.set_item(path.as_str(), outcome.err().map(|error| batch::exception_object(py, &error)))?;
        }
        Ok(outcomes)
    }

    fn copy_in_store(&self, py: Python<'_>, source: &str, target: &str, umask: u16) -> PyResult<bool> {
        wait(py, changes::copy_in_store(&self.state, source, target, umask))
    }

    fn headers(&self, py: Python<'_>, path: &str) -> PyResult<Headers> {
        let lookup = Lookup { headers: true, ..Lookup::default() };
        let entry = wait(py, async { self.state.fs.files().entry_with(&GfsPath::parse(path)?, lookup).await })?;
        Ok(entry.headers.unwrap_or_default())
    }

    fn copy_rights(&self, py: Python<'_>, source: &str, target: &str) -> PyResult<()> {
        wait(py, changes::copy_rights(&self.state.fs, source, target))
    }

    fn rename(&self, py: Python<'_>, source: &str, target: &str) -> PyResult<()> {
        let State { fs, guard, .. } = &*self.state;
        wait(py, async {
            let source = GfsPath::parse(source)?;
            let target = GfsPath::parse(target)?;
            recheck(fs, &target, Needs::Emptiness).await?;
            guard.check_rename(fs, &source, &target, REMOVE, Freshness::KNOWN).await?;
            fs.files().rename(&source, &target, Existing::Replace).await?;
            guard.record_rename(&source, &target);
            Ok(())
        })
    }

    fn open(&self, py: Python<'_>, path: &str, current: bool) -> PyResult<Reader> {
        let State { fs, guard, .. } = &*self.state;
        wait(py, async {
            let freshness = current.then_some(Freshness::CURRENT);
            let lookup = Lookup { freshness, access: Some(Right::READ), ..Lookup::default() };
            let entry = fs.files().for_reading().entry_with(&GfsPath::parse(path)?, lookup).await?;
            let reader = Reader::new(&fs.with_read_retries(), &entry)?;
            guard.record_open(None, &entry);
            Ok(reader)
        })
    }

    fn reopen(&self, py: Python<'_>, record: &[u8]) -> PyResult<Reader> {
        wait(py, async { Reader::new(&self.state.fs.with_read_retries(), &Entry::from_bytes(record)?) })
    }

    fn create(
        &self,
        py: Python<'_>,
        path: &str,
        mode: u16,
        umask: u16,
        exclusive: bool,
        headers: Headers,
    ) -> PyResult<Writer> {
        let condition = if exclusive { Condition::Absent } else { Condition::Any };
        wait(py, writer::create(&self.state, path, umask, writer::options(mode, condition, headers)))
    }

    fn append(&self, py: Python<'_>, path: &str, current: bool, headers: Headers) -> PyResult<Writer> {
        wait(py, writer::append(&self.state, path, current.then_some(Freshness::CURRENT), headers))
    }

    fn read_files<'py>(&self, py: Python<'py>, paths: Vec<String>) -> PyResult<Vec<Bound<'py, PyAny>>> {
        batch::read_files(py, &self.state, &paths)
    }

    fn read_slices<'py>(&self, py: Python<'py>, files: Vec<(String, Vec<Slice>)>) -> PyResult<Vec<Bound<'py, PyAny>>> {
        batch::read_slices(py, &self.state, files)
    }
}

impl Session {
    /// Describes an entry. A directory is `dated` only on request, because that may cost a listing in the store.
    fn describe_entry<'py>(&self, py: Python<'py>, mut entry: Entry, dated: bool) -> PyResult<Bound<'py, PyDict>> {
        if dated && entry.is_undated {
            entry = wait(py, async { Ok(self.state.fs.files().with_date(entry, Dating::Objects).await) })?;
        }
        describe(py, &entry.status)
    }
}

/// A client, and the settings from which it was made.
pub struct Client {
    pub fs: FileSystem,
    pub settings: Settings,
}

impl Client {
    pub fn new(py: Python<'_>, authority: String, flags: Vec<(String, String)>) -> PyResult<Client> {
        // The GIL keeps other threads from changing the environment meanwhile.
        let inputs = Inputs::of_process(flags);
        let started = wait(py, async move {
            let task = tokio::task::spawn_blocking(move || start(inputs, &authority));
            Ok(task.await.expect("starting a session does not panic"))
        })?;
        started.map_err(|error| settings_exception(py, &error))
    }
}

/// Loads the settings and credentials, which may block on a KDC. The client connects at its first call.
fn start(mut inputs: Inputs, authority: &str) -> Result<Client, settings::Error> {
    embedded::skip_private_site_files(&mut inputs);
    if !authority.is_empty() {
        embedded::use_authority(&mut inputs, authority)?;
    }
    let settings = Settings::load(&inputs)?;
    let fs = settings::client::options(&settings)?.lazy(&tls::start(&settings, Role::User)?);
    Ok(Client { fs, settings })
}

/// Returns fsspec's description of an entry. Caches hash it, so it must not depend on what the workers hold.
fn describe<'py>(py: Python<'py>, status: &FileStatus) -> PyResult<Bound<'py, PyDict>> {
    let kind = match &status.symlink {
        Some(_) => "link",
        None if status.folder => "directory",
        None => "file",
    };
    let info = PyDict::new(py);
    info.set_item("name", status.path.as_str())?;
    info.set_item("type", kind)?;
    info.set_item("size", if status.folder { 0 } else { status.length })?;
    info.set_item("created", status.created.0 as f64 / 1000.0)?;
    info.set_item("mtime", status.modified.0 as f64 / 1000.0)?;
    info.set_item("mode", status.mode.bits())?;
    info.set_item("owner", status.owner.as_str())?;
    info.set_item("group", status.group.as_str())?;
    info.set_item("generation", status.file.to_wire())?;
    if let Some(target) = &status.symlink {
        info.set_item("destination", target.as_str())?;
    }
    Ok(info)
}
