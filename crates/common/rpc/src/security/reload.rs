//! Polls the settings and key files of every watched [`super::Security`], on one thread per process.
//!
//! Polling works on every file system, and through the symbolic links that Kubernetes swaps.

use super::config::Sources;
use super::{ConfigError, SecurityConfig, Shared, TlsMode};
use std::sync::{LazyLock, Weak, mpsc};
use std::thread;
use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// A change takes effect only if it is the same after this time, so that a half-written file is not applied.
const SETTLE_TIME: Duration = Duration::from_millis(100);

type Loader = Box<dyn FnMut(TlsMode) -> Result<SecurityConfig, ConfigError> + Send>;

struct Watched {
    shared: Weak<Shared>,
    load: Loader,
    has_logged_expiry: bool,
}

static RELOADER: LazyLock<mpsc::Sender<Watched>> = LazyLock::new(|| {
    let (sender, receiver) = mpsc::channel();
    // A failure drops the receiver, which `register` reports.
    let _ = thread::Builder::new().name("tls-reload".to_owned()).spawn(move || run(&receiver));
    sender
});

pub(super) fn register(shared: Weak<Shared>, load: Loader) {
    if RELOADER.send(Watched { shared, load, has_logged_expiry: false }).is_err() {
        tracing::error!("cannot start the thread that reloads certificates; restart this process to apply new ones");
    }
}

fn run(registered: &mpsc::Receiver<Watched>) {
    let mut all: Vec<Watched> = Vec::new();
    loop {
        if all.is_empty() {
            all.extend(registered.recv());
        }
        thread::sleep(POLL_INTERVAL);
        all.extend(registered.try_iter());
        all.retain(|watched| watched.shared.strong_count() > 0);
        all.iter_mut().for_each(Watched::log_expiry);
        let changes: Vec<_> = all.iter_mut().filter_map(|watched| Some((watched.changed()?, watched))).collect();
        if !changes.is_empty() {
            thread::sleep(SETTLE_TIME);
        }
        for (change, watched) in changes {
            if watched.changed().as_ref() == Some(&change) {
                watched.apply(change);
            }
        }
    }
}

impl Watched {
    fn log_expiry(&mut self) {
        let problem = self.shared.upgrade().and_then(|shared| shared.expiry_problem());
        if let Some(why) = problem.as_ref().filter(|_| !self.has_logged_expiry) {
            tracing::error!("{why}");
        }
        self.has_logged_expiry = problem.is_some();
    }

    /// Reads the settings and files. Returns `None` if they are the ones in effect.
    fn changed(&mut self) -> Option<Result<Sources, ConfigError>> {
        let shared = self.shared.upgrade()?;
        let sources = (self.load)(shared.state.load().sources.config.mode).and_then(Sources::read);
        if sources.as_ref() == Ok(&shared.state.load().sources) {
            *shared.reload_error.lock() = None;
            return None;
        }
        Some(sources)
    }

    fn apply(&self, change: Result<Sources, ConfigError>) {
        let Some(shared) = self.shared.upgrade() else { return };
        let error = change.and_then(|sources| shared.apply(sources)).err().map(|error| error.to_string());
        let previous = std::mem::replace(&mut *shared.reload_error.lock(), error.clone());
        match &error {
            None => tracing::info!(mode = %shared.state.load().sources.config.mode, "security settings reloaded"),
            Some(why) if error != previous => tracing::warn!(%why, "keeping the previous security settings"),
            Some(_) => {}
        }
    }
}
