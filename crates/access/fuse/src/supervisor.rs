//! The supervisor: it mounts, keeps the descriptors that must outlive a daemon, and restarts the daemon.
//!
//! The kernel keeps a mount alive while any process holds its `/dev/fuse` descriptor. The supervisor never reads
//! requests and never calls the cluster, so it stays the same while daemons crash or are upgraded.

mod child;
pub(crate) mod control;
pub(crate) mod device;
mod kept;

pub use child::Launch;

use crate::channel::{DEVICE, Descriptors, Message};
use crate::{Config, Error};
use child::{Child, Event};
use control::{Listener, Request, Restart};
use device::{Device, is_connected};
use kept::{DAEMON_CHANNEL, Link, next_link_event, tell};
use std::future::pending;
use std::os::fd::AsFd;
use std::path::PathBuf;
use std::time::Duration;
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::{Instant, sleep_until};

/// A daemon that has run for this long did not crash because of its start.
const STABLE_AFTER: Duration = Duration::from_secs(2);
/// This many daemons in a row may exit early before each further one starts after [`RESTART_DELAY`].
const IMMEDIATE_RESTARTS: u32 = 20;
const RESTART_DELAY: Duration = Duration::from_millis(250);
/// After about a minute of early exits, errors serve applications better than a mount that hangs.
const RESTARTS_MAX: u32 = 250;

/// A mounted file system and its daemon.
///
/// Once it has served, dropping it does not unmount. After an error or a panic, programs then get `ENOTCONN`, instead of
/// writing into the directory below.
pub struct Mount {
    device: Device,
    launch: Launch,
    /// The program of the last daemon that served requests.
    program: PathBuf,
    /// The descriptors that daemons have deposited, by name.
    kept: Descriptors,
    keeper: Option<Link>,
    daemon: Child,
    /// Waits for the daemons that have exited, but cannot be reaped until the current one has answered a request.
    predecessors: JoinSet<()>,
    /// A daemon that takes over when the current one has exited.
    successor: Option<Child>,
    /// The `fuse restart` command that waits for the successor.
    restart: Option<Restart>,
    control: Listener,
    early_exits: u32,
    /// When to replace a daemon that has exited.
    start_at: Option<Instant>,
    unmounting: Option<JoinHandle<()>>,
    has_served: bool,
}

impl Mount {
    /// Checks the host, starts a daemon, which checks the cluster, and mounts. The file system is ready when this
    /// returns. Errors: [`Error::DaemonFailed`] if the daemon has printed the cause.
    pub async fn start(config: &Config, mut launch: Launch) -> Result<Mount, Error> {
        let path = device::check_host(config)?;
        let system = |source| Error::System { verb: "start the daemon of", path: path.clone(), source };
        let control = Listener::bind().map_err(system)?;
        launch.prepare(&path, control.name());
        let mut daemon = launch.spawn_first().map_err(system)?;
        if !matches!(daemon.next().await, Event::Message(Message::Ready)) {
            return Err(daemon.failure());
        }
        let mut mount = Mount::new(Device::mount(config, path)?, launch, daemon, control);
        mount.hand_over();
        mount.wait_until_serving().await?;
        Ok(mount)
    }

    fn new(device: Device, launch: Launch, daemon: Child, control: Listener) -> Mount {
        Mount {
            device,
            program: launch.program.clone(),
            launch,
            kept: Descriptors::new(),
            keeper: None,
            daemon,
            predecessors: JoinSet::new(),
            successor: None,
            restart: None,
            control,
            early_exits: 0,
            start_at: None,
            unmounting: None,
            has_served: false,
        }
    }

    async fn wait_until_serving(&mut self) -> Result<(), Error> {
        while !self.daemon.is_serving {
            match self.daemon.next().await {
                Event::Message(message) => self.handle(message),
                Event::Exited => return Err(self.daemon.failure()),
            }
        }
        Ok(())
    }

    /// Supervises daemons until the file system is unmounted and its last request has finished. Cancel-safe.
    pub async fn ended(&mut self) -> Result<(), Error> {
        loop {
            let (start_at, successor) = (self.start_at, self.successor.as_mut());
            tokio::select! {
                event = self.daemon.next(), if start_at.is_none() => match event {
                    Event::Message(message) => self.handle(message),
                    Event::Exited if !is_connected(self.device.as_fd()) => {
                        // A daemon before 0.6.0 sends no report.
                        if self.daemon.has_succeeded() {
                            self.control.report_end("");
                        }
                        return Ok(());
                    }
                    // An unreaped daemon waits for another one, and would keep its container from ending.
                    Event::Exited if self.may_leave() && self.daemon.is_reaped() => return Ok(()),
                    Event::Exited => self.schedule_start()?,
                },
                () = sleep_until(start_at.unwrap_or_else(Instant::now)), if start_at.is_some() => self.start_daemon(),
                Some(_) = self.predecessors.join_next() => {
                    // On a busy host, a daemon may only have been slow to exit. The next one then has no work to do.
                    if self.may_leave() && !self.daemon.is_ready {
                        return Ok(());
                    }
                    self.stop_daemon_if_leaving();
                }
                event = next_event(successor) => self.follow_successor(&event),
                event = next_link_event(self.keeper.as_mut()) => self.follow_keeper(&event),
                request = self.control.accept() => match request {
                    Request::Restart(restart) => self.begin_restart(restart),
                    Request::Watch(watcher) => self.control.add_watcher(watcher, is_connected(self.device.as_fd())),
                },
            }
        }
    }

    /// Unmounts as soon as no process uses the file system. Until then it works as before.
    pub fn unmount_when_idle(&mut self) {
        self.unmounting.get_or_insert_with(|| tokio::spawn(self.device.unmount_when_idle()));
    }

    /// Removes the mount from the directory tree. Open files keep working until they are closed.
    pub fn detach(&mut self) -> Result<(), Error> {
        self.device.detach()
    }

    fn handle(&mut self, message: Message) {
        match message {
            Message::Keep(name, descriptor) => {
                tell(&mut self.keeper, Message::Keep(name.clone(), descriptor.as_fd()));
                self.kept.insert(name, descriptor);
            }
            Message::Close(name) => {
                self.kept.remove(&name);
                tell(&mut self.keeper, Message::Close(name));
            }
            Message::Ready => self.hand_over(),
            Message::Serving => {
                self.daemon.is_serving = true;
                self.has_served = true;
                self.program.clone_from(&self.daemon.program);
                self.answer_restart(Ok(()));
                self.stop_daemon_if_leaving();
            }
            Message::Ended(report) => self.control.report_end(&report),
            Message::Start(_) | Message::Failed(_) | Message::NotFound | Message::Leave => {}
        }
    }

    /// Gives the daemon the mount. If that fails, the daemon is gone or about to be, and its exit is handled.
    fn hand_over(&mut self) {
        let channel = self.daemon.channel();
        tell(&mut self.keeper, Message::Keep(DAEMON_CHANNEL.to_owned(), channel.as_fd()));
        if let Err(error) = channel.send_mount(&self.kept, &[(DEVICE, self.device.as_fd())], self.device.protocol) {
            tracing::warn!(%error, "cannot pass the mount to the daemon");
            self.daemon.kill();
        }
    }

    fn schedule_start(&mut self) -> Result<(), Error> {
        let is_early = !self.daemon.is_serving || self.daemon.started.elapsed() < STABLE_AFTER;
        self.early_exits = if is_early { self.early_exits + 1 } else { 0 };
        if !self.daemon.is_serving {
            self.answer_restart(Err("the new daemon failed, so the previous program runs again; see the mount's log"));
        }
        if self.early_exits > RESTARTS_MAX {
            return Err(Error::DaemonUnstable(self.daemon.exit()));
        }
        match self.daemon.has_succeeded() {
            true => tracing::info!("the daemon has handed over; starting another"),
            false => tracing::warn!(exit = self.daemon.exit(), "the daemon has failed; starting another"),
        }
        let delay = if self.early_exits > IMMEDIATE_RESTARTS { RESTART_DELAY } else { Duration::ZERO };
        self.start_at = Some(Instant::now() + delay);
        Ok(())
    }

    fn start_daemon(&mut self) {
        // The program may have been removed since, but the supervisor's own one is always there.
        let spawn = || self.launch.spawn(&self.program).or_else(|_| self.launch.spawn("/proc/self/exe".as_ref()));
        match self.successor.take().map_or_else(spawn, Ok) {
            Ok(daemon) => {
                let predecessor = std::mem::replace(&mut self.daemon, daemon);
                if !predecessor.is_reaped() {
                    self.predecessors.spawn(predecessor.reap());
                }
                self.start_at = None;
                if self.daemon.is_ready {
                    self.hand_over();
                }
            }
            Err(error) => {
                tracing::error!(%error, "cannot start a daemon");
                self.start_at = Some(Instant::now() + RESTART_DELAY);
            }
        }
    }

    fn begin_restart(&mut self, restart: Restart) {
        self.answer_restart(Err("a later restart has replaced this one"));
        if let Some(successor) = self.successor.take() {
            successor.kill();
        }
        match self.launch.spawn(&restart.program) {
            Ok(successor) => (self.successor, self.restart) = (Some(successor), Some(restart)),
            Err(error) => restart.answer(Err(&format!("cannot run {}: {error}", restart.program.display()))),
        }
    }

    /// Stops the current daemon only once its successor has shown that it can start.
    fn follow_successor(&mut self, event: &Event) {
        match event {
            Event::Message(Message::Ready) => self.daemon.terminate(),
            Event::Message(_) => {}
            Event::Exited => {
                self.successor = None;
                self.answer_restart(Err("the new daemon did not start, and nothing has changed; see the mount's log"));
            }
        }
    }

    fn answer_restart(&mut self, outcome: Result<(), &str>) {
        if let Some(restart) = self.restart.take() {
            restart.answer(outcome);
        }
    }
}

impl Drop for Mount {
    /// Ends the daemon, which would otherwise serve on without a supervisor.
    fn drop(&mut self) {
        self.daemon.kill();
        self.unmounting.iter().for_each(JoinHandle::abort);
        if self.has_served {
            self.device.leave_mounted();
        }
    }
}

async fn next_event(child: Option<&mut Child>) -> Event {
    match child {
        Some(child) => child.next().await,
        None => pending().await,
    }
}
