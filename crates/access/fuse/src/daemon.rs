//! The daemon: it takes a mount over from the supervisor, serves it, and hands it back.

use crate::budget::{CHUNK_BYTES, to_usize};
use crate::channel::{Channel, DEVICE, Message, Protocol};
use crate::kernel::{self, Connection, Kernel, Requests};
use crate::mount_table::resolve;
use crate::recent_lookups::RecentLookups;
use crate::recovery::record::Identity;
use crate::recovery::{Kind, Records};
use crate::spool::Spool;
use crate::vfs::Vfs;
use crate::{Config, Error, evict, metrics};
use client::files::{Entry, FileError};
use client::{FileSystem, Security, TokenSource};
use fuser::SessionACL;
use rpc::security::web::{WebPort, require_certificate};
use std::collections::HashMap;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::time::Duration;
use std::{env, io};
use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::oneshot;
use tokio::task::{JoinSet, block_in_place};
use tokio::time::sleep;
use types::{ErrorKind, GfsPath};

/// The resolved mount point. Its presence tells a daemon from a supervisor.
pub(crate) const MOUNT_POINT_VARIABLE: &str = "_GOOSEFS_FUSE_MOUNT_POINT";
/// The name of the supervisor's control socket.
pub(crate) const CONTROL_VARIABLE: &str = "_GOOSEFS_FUSE_CONTROL";
/// Set for a mount's first daemon, which reports problems instead of working around them.
pub(crate) const FIRST_START_VARIABLE: &str = "_GOOSEFS_FUSE_FIRST_START";
/// Set for a first daemon that must leave the terminal's session before it serves.
pub(crate) const DETACH_VARIABLE: &str = "_GOOSEFS_FUSE_DETACH";

/// How long a handover holds back new requests for the running ones to finish.
const DRAIN_TIME: Duration = Duration::from_millis(250);
const HANDOVER_RETRY_DELAY: Duration = Duration::from_millis(200);
const WEB_RETRY_DELAY: Duration = Duration::from_millis(100);

/// Returns whether a [`crate::Mount`] has started this process as its daemon.
pub fn is_supervised() -> bool {
    env::var_os(MOUNT_POINT_VARIABLE).is_some()
}

/// Tells the supervisor why this daemon exits.
pub fn report_failure(cause: String) {
    Channel::inherited().and_then(|channel| channel.send(Message::Failed(cause))).ok();
}

/// Serves the mount until it is unmounted. On SIGTERM, it ends the process at a moment when the next daemon can
/// continue without an error. It needs a multi-threaded Tokio runtime.
pub async fn serve(mut config: Config, security: Security) -> Result<(), Error> {
    config.mount_point = env::var_os(MOUNT_POINT_VARIABLE).unwrap_or_default().into();
    let path = config.mount_point.clone();
    let system = |source| Error::System { verb: "serve", path: path.clone(), source };
    let mut terminate = signal(SignalKind::terminate()).map_err(system)?;
    // A terminal sends SIGINT to the supervisor too, which decides what it means.
    let mut interrupt = signal(SignalKind::interrupt()).map_err(system)?;
    // Listening ignores the signal, which tools that rotate logs send.
    let _hangup = signal(SignalKind::hangup()).map_err(system)?;
    let channel = Arc::new(Channel::inherited().map_err(system)?);

    let fs = client(&config, &security);
    let report_missing_root = |error: &Error| {
        if error.kind() == ErrorKind::NotFound {
            channel.send(Message::NotFound).ok();
        }
    };
    let (checked, web) = match env::var_os(FIRST_START_VARIABLE) {
        Some(_) => {
            (Some(Box::pin(check(&config, &fs)).await.inspect_err(report_missing_root)?), bind_web(&config).await?)
        }
        None => (None, None),
    };
    // A wrong address must still fail the first check.
    if config.options.hard {
        fs.wait_out_outages();
    }
    env::set_current_dir("/").map_err(system)?;
    let (vfs, requests, mut ended) = block_in_place(|| take_over(config, fs, checked, &channel)).map_err(system)?;
    let mut tasks = JoinSet::new();
    tasks.spawn(vfs.clone().maintain());
    tasks.spawn(evict::run(vfs.clone()));
    tasks.spawn(serve_web(vfs.clone(), web));
    if vfs.records.epoch == 0 {
        // The first files must be held by the session too. Without one, only locks fail.
        Box::pin(vfs.current_session()).await.ok();
    }
    if env::var_os(DETACH_VARIABLE).is_some() {
        nix::unistd::setsid().map_err(|errno| system(errno.into()))?;
    }
    nix::unistd::dup2_stderr(io::stdout()).map_err(|errno| system(errno.into()))?;
    if !vfs.kernel.can_resend() {
        tracing::info!("this kernel cannot resend requests, so those that a crash of the daemon interrupts get EIO");
    }
    channel.send(Message::Serving).map_err(system)?;

    // Only the supervisor's exit ends this, because it sends nothing after the start.
    let supervisor = channel.clone();
    let orphaned = thread_result(move || while supervisor.receive().is_ok() {}).map_err(system)?;
    let stop = async {
        tokio::select! {
            _ = orphaned => tracing::warn!("the supervisor has exited, so this mount ends with its daemon"),
            () = async { terminate.recv().await; hand_over(&vfs, &requests).await } => {}
        }
        tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
        unmount_when_idle(&vfs).await;
        std::future::pending::<()>().await;
    };
    let outcome = tokio::select! {
        outcome = &mut ended => outcome.map_err(io::Error::other).flatten(),
        () = stop => Ok(()),
    };
    outcome.map_err(system)?;
    tasks.shutdown().await;
    channel.send(Message::Ended(vfs.final_lost_writes())).ok();
    vfs.records.unsaved.remove();
    vfs.close_session().await;
    Ok(())
}

type Ended = oneshot::Receiver<io::Result<()>>;

/// Receives the mount, restores what the previous daemon has recorded, and starts to answer requests.
fn take_over(
    config: Config,
    fs: FileSystem,
    checked: Option<(Entry, Identity)>,
    channel: &Arc<Channel>,
) -> io::Result<(Arc<Vfs>, Arc<Requests>, Ended)> {
    let (protocol, mut kept) = receive_descriptors(channel)?;
    let device = kept.remove(DEVICE).ok_or_else(|| io::Error::other("the supervisor has sent no device"))?;
    let (root, identity) = checked.unzip();
    let mount_kind = if protocol.capabilities & Protocol::ACLS == 0 { Kind::Mount } else { Kind::MountWithAcls };
    let (records, root) = Records::open(channel.clone(), &mut kept, root, mount_kind)?;
    let spool = Spool::new(config.spool_dir.clone(), config.spool_bytes, channel.clone());
    let kernel = Connection::new(device, protocol);
    let vfs = Arc::new(Vfs::new(config, fs, root, kernel, records, spool, RecentLookups::inherited()?));
    vfs.restore(&mut kept)?;
    if let Some(identity) = identity {
        vfs.set_identity(identity);
    }
    vfs.records.restore_unsaved()?;
    let record_path = crate::Mounted::at_resolved(vfs.config.mount_point.clone()).ok().and_then(|it| it.record_path());
    if let Err(error) = vfs.records.unsaved.attach(record_path.as_deref(), &mut kept, channel) {
        tracing::info!(%error, "if this mount dies, its unmount cannot report lost writes");
    }
    kept.into_keys().try_for_each(|unused| channel.send(Message::Close(unused)))?;
    let kernel = Kernel::new(vfs.clone());
    let (requests, session) = (kernel.requests(), kernel::resume(kernel, &vfs)?);
    vfs.discard_written_pages();
    Ok((vfs, requests, thread_result(move || session.run())?))
}

fn receive_descriptors(channel: &Channel) -> io::Result<(Protocol, HashMap<String, OwnedFd>)> {
    channel.send(Message::Ready)?;
    let mut kept = HashMap::new();
    loop {
        match channel.receive()? {
            Message::Keep(name, descriptor) => drop(kept.insert(name, descriptor)),
            Message::Start(protocol) => return Ok((protocol, kept)),
            Message::Close(_)
            | Message::Ready
            | Message::Serving
            | Message::Ended(_)
            | Message::Failed(_)
            | Message::NotFound
            | Message::Leave => {}
        }
    }
}

/// Runs a function on a thread of its own, for which the runtime does not wait when it shuts down.
fn thread_result<T: Send + 'static>(run: impl FnOnce() -> T + Send + 'static) -> io::Result<oneshot::Receiver<T>> {
    let (sender, receiver) = oneshot::channel();
    std::thread::Builder::new().name("fuse".into()).spawn(move || drop(sender.send(run())))?;
    Ok(receiver)
}

/// Exits once the next daemon can restore every uncommitted change, and answer every request that is left.
async fn hand_over(vfs: &Vfs, requests: &Requests) {
    tracing::info!("handing over as soon as the spool has all uncommitted data");
    vfs.spool.keep_all_copies();
    loop {
        if vfs.spool.freeze_if_complete().is_some() {
            let pause = requests.pause();
            let is_drained = tokio::time::timeout(DRAIN_TIME, pause.drained()).await.is_ok();
            if let Some(_frozen) = vfs.spool.freeze_if_complete().filter(|_| is_drained || vfs.kernel.can_resend()) {
                // Destructors would abort drafts and discard the spool.
                std::process::exit(0);
            }
        }
        sleep(HANDOVER_RETRY_DELAY).await;
    }
}

async fn unmount_when_idle(vfs: &Vfs) {
    let unmount = || crate::Mounted::at_resolved(vfs.config.mount_point.clone())?.unmount_if_idle();
    while let Err(Error::Busy(_)) = block_in_place(unmount) {
        sleep(HANDOVER_RETRY_DELAY).await;
    }
}

/// Returns a client that connects at its first call, so that a daemon can restart while no master responds.
fn client(config: &Config, security: &Security) -> FileSystem {
    let mut options = config.cluster.clone();
    let client = &mut options.client;
    for timeout in [&mut client.connect_timeout, &mut client.rpc_timeout, &mut client.data_timeout] {
        *timeout = config.timeout.min(*timeout);
    }
    client.polling_timeout = config.timeout;
    // The budget assumes this chunk size.
    (client.read_chunk_bytes, client.write_chunk_bytes) = (to_usize(CHUNK_BYTES), to_usize(CHUNK_BYTES));
    let fs = options.lazy(security);
    if env::var_os(FIRST_START_VARIABLE).is_none() {
        fs.trust_addresses();
    }
    fs
}

/// Checks the cluster and the spool, and returns the entry of the mounted directory and the mount's user.
async fn check(config: &Config, fs: &FileSystem) -> Result<(Entry, Identity), Error> {
    check_credential_files(config, fs.security())?;
    let root = fs.files().entry(&config.root).await?;
    if !root.status.folder {
        return Err(Error::NotDirectory(config.root.clone()));
    }
    let identity = Identity::of(fs).await.map_err(FileError::from)?;
    // A failure is only a warning, because a proxy user may be limited to certain users.
    if config.options.acl != SessionACL::Owner
        && !config.options.has_one_user()
        && let Err(error) = fs.as_user("nobody").files().entry(&GfsPath::root()).await
    {
        let setting = format!("goosefs.master.security.impersonation.{}.users", identity.user);
        let other = if identity.role.is_some() { ", or the mount has a `mount` certificate" } else { " and workers" };
        tracing::warn!(%error, "other users get EACCES unless {setting} lists them on the masters{other}");
    }
    if !config.options.read_only {
        if resolve(&config.spool_dir).starts_with(&config.mount_point) {
            return Err(Error::SpoolInMount(config.spool_dir.clone()));
        }
        client::resumable::Spool::open_in(&config.spool_dir)
            .map_err(|source| Error::Spool { path: config.spool_dir.clone(), source })?;
    }
    Ok((root, identity))
}

fn check_credential_files(config: &Config, security: &Security) -> Result<(), Error> {
    let tls = security.config();
    let mut files = vec![tls.ca_file];
    files.extend(tls.certificate.into_iter().flat_map(|files| [files.certificate, files.key]));
    if let Some(TokenSource::File(path)) = tls.token {
        files.push(path);
    }
    let hidden = files.into_iter().find(|file| security.dials_tls() && resolve(file).starts_with(&config.mount_point));
    hidden.map_or(Ok(()), |file| Err(Error::CredentialInMount(file)))
}

async fn bind_web(config: &Config) -> Result<Option<TcpListener>, Error> {
    let Some((host, port)) = config.web.clone() else { return Ok(None) };
    TcpListener::bind((host, port)).await.map(Some).map_err(|source| Error::Web { port, source })
}

/// Serves metrics. A restarted daemon waits for its port, which the previous one may still hold.
async fn serve_web(vfs: Arc<Vfs>, mut listener: Option<TcpListener>) {
    while listener.is_none() {
        match bind_web(&vfs.config).await {
            Ok(None) => return,
            Ok(bound) => listener = bound,
            Err(_) => sleep(WEB_RETRY_DELAY).await,
        }
    }
    if let Some(listener) = listener {
        WebPort::new(vfs.fs.security(), None).serve(listener, require_certificate(metrics::router(vfs.clone()))).await;
    }
}
