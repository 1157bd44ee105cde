//! Starts daemon processes, and watches them.

use crate::Error;
use crate::channel::{AsyncChannel, Channel, Message};
use crate::daemon::{CONTROL_VARIABLE, DETACH_VARIABLE, FIRST_START_VARIABLE, MOUNT_POINT_VARIABLE};
use crate::process::zombie_exit_status;
use rustix::process::{Pid, Signal, kill_process, set_parent_process_death_signal};
use std::ffi::OsString;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::time::Duration;
use tokio::process::Command;
use tokio::time::{Instant, Interval, MissedTickBehavior, interval};

const ZOMBIE_CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// The command that runs a daemon. It must call [`crate::serve`] if [`crate::is_supervised`] says so.
pub struct Launch {
    pub(super) program: PathBuf,
    arguments: Vec<OsString>,
    log: Option<File>,
    environment: Vec<(&'static str, OsString)>,
    /// Replaces the supervisor's own variables.
    base_environment: Option<Vec<(OsString, OsString)>>,
    /// The directory to which relative paths in the arguments refer.
    directory: Option<PathBuf>,
    /// Set if another supervisor may take over, whose daemon must be the only one, or if this one runs the servers.
    pub(super) ends_with_supervisor: bool,
    is_detached: bool,
}

impl Launch {
    /// Daemons write to `log`, or else to the supervisor's standard error. The first one does so once it serves.
    pub fn new(program: PathBuf, arguments: Vec<OsString>, log: Option<File>) -> Launch {
        Launch {
            program,
            arguments,
            log,
            environment: Vec::new(),
            base_environment: None,
            directory: std::env::current_dir().ok(),
            ends_with_supervisor: false,
            is_detached: false,
        }
    }

    /// Suits a supervisor whose process also runs the servers. Daemons get `environment` instead of its variables, and
    /// die with it, so that the mount fails at once instead of waiting for those servers.
    pub fn for_own_servers(self, environment: Vec<(OsString, OsString)>) -> Launch {
        Launch { base_environment: Some(environment), ends_with_supervisor: true, ..self }
    }

    /// Suits a supervisor that leaves its session once it has mounted. The first daemon is running by then, and cannot
    /// follow it, so that one starts a session of its own.
    pub fn detached(self) -> Launch {
        Launch { is_detached: true, ..self }
    }

    pub(super) fn prepare(&mut self, mount_point: &Path, control: &str) {
        self.environment = vec![(MOUNT_POINT_VARIABLE, mount_point.into()), (CONTROL_VARIABLE, control.into())];
        // Entering the mount would wait for the daemon that is being started.
        self.directory.take_if(|directory| directory.starts_with(mount_point));
    }

    pub(super) fn spawn_first(&self) -> io::Result<Child> {
        let mut command = self.command(&self.program)?;
        if self.is_detached {
            command.env(DETACH_VARIABLE, "1");
        }
        Child::spawn(command.env(FIRST_START_VARIABLE, "1").stderr(Stdio::inherit()))
    }

    pub(super) fn spawn(&self, program: &Path) -> io::Result<Child> {
        let mut command = self.command(program)?;
        Child::spawn(command.current_dir(self.directory.as_deref().filter(|it| it.is_dir()).unwrap_or("/".as_ref())))
    }

    /// Standard output is the log, so that the first daemon can move its standard error there.
    fn command(&self, program: &Path) -> io::Result<Command> {
        let log =
            || self.log.as_ref().map_or_else(|| Ok(Stdio::from(io::stderr())), |log| log.try_clone().map(Stdio::from));
        let mut command = Command::new(program);
        if let Some(environment) = &self.base_environment {
            command.env_clear().envs(environment.clone());
        }
        command.args(&self.arguments).envs(self.environment.clone()).stdout(log()?).stderr(log()?);
        if self.ends_with_supervisor {
            // SAFETY: the closure makes one system call, and does not allocate.
            unsafe { command.pre_exec(|| Ok(set_parent_process_death_signal(Some(Signal::KILL))?)) };
        }
        Ok(command)
    }
}

pub(super) enum Event {
    Message(Message),
    /// The daemon runs no more, and all of its messages have been returned.
    Exited,
}

pub(super) struct Child {
    pub program: PathBuf,
    pub started: Instant,
    pub is_ready: bool,
    pub is_serving: bool,
    /// The error that the daemon has reported.
    pub cause: Option<String>,
    pub is_root_missing: bool,
    process: tokio::process::Child,
    channel: AsyncChannel,
    /// The last message is still queued, so that it is not lost if the supervisor is killed while handling it.
    has_peeked: bool,
    zombie_checks: Interval,
    has_exited: bool,
    status: Option<ExitStatus>,
}

impl Child {
    fn spawn(command: &mut Command) -> io::Result<Child> {
        let (ours, theirs) = Channel::pair()?;
        let mut zombie_checks = interval(ZOMBIE_CHECK_INTERVAL);
        zombie_checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        Ok(Child {
            program: command.as_std().get_program().into(),
            started: Instant::now(),
            is_ready: false,
            is_serving: false,
            cause: None,
            is_root_missing: false,
            channel: AsyncChannel::new(ours)?,
            has_peeked: false,
            process: command.stdin(theirs).spawn()?,
            zombie_checks,
            has_exited: false,
            status: None,
        })
    }

    /// Waits for the next event. Cancel-safe.
    pub async fn next(&mut self) -> Event {
        loop {
            if std::mem::take(&mut self.has_peeked) {
                self.channel().discard();
            }
            let Some(message) = self.peek().await else { return Event::Exited };
            self.has_peeked = true;
            self.is_ready |= matches!(message, Message::Ready);
            match message {
                Message::Failed(cause) => self.cause = Some(cause),
                Message::NotFound => self.is_root_missing = true,
                message => return Event::Message(message),
            }
        }
    }

    async fn peek(&mut self) -> Option<Message> {
        while !self.has_exited {
            let pid = self.process.id().unwrap_or(0);
            tokio::select! {
                Ok(message) = self.channel.peek() => return Some(message),
                status = self.process.wait() => (self.has_exited, self.status) = (true, status.ok()),
                // A killed daemon cannot be reaped while one of its threads is inside a notification to the kernel,
                // which may wait for a request that only the next daemon can answer.
                _ = self.zombie_checks.tick() => {
                    self.status = zombie_exit_status(pid);
                    self.has_exited = self.status.is_some();
                }
            }
        }
        self.channel().try_peek().ok()
    }

    pub fn channel(&self) -> &Channel {
        self.channel.blocking()
    }

    pub fn is_reaped(&self) -> bool {
        self.process.id().is_none()
    }

    /// Waits until the daemon's last thread has ended.
    pub async fn reap(mut self) {
        self.process.wait().await.ok();
    }

    /// Asks the daemon to hand over.
    pub fn terminate(&self) {
        self.signal(Signal::TERM);
    }

    pub fn kill(&self) {
        self.signal(Signal::KILL);
    }

    pub fn has_succeeded(&self) -> bool {
        self.status.is_some_and(|status| status.success())
    }

    /// Describes how the daemon has exited.
    pub fn exit(&self) -> String {
        self.status.map_or_else(|| "no exit status".to_owned(), |status| status.to_string())
    }

    /// Returns the error for a first daemon that has exited instead of serving.
    pub fn failure(&self) -> Error {
        match self.status.and_then(|status| status.code()) {
            Some(1) => Error::DaemonFailed,
            _ => Error::DaemonUnstable(self.exit()),
        }
    }

    fn signal(&self, signal: Signal) {
        // A reaped process has no id, so the signal cannot reach another one.
        if let Some(pid) = self.process.id().and_then(|pid| Pid::from_raw(pid.try_into().ok()?)) {
            kill_process(pid, signal).ok();
        }
    }
}
