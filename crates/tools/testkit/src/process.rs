//! Child processes for tests, with their output captured in a file.
//!
//! Dropping a handle kills and reaps the child, and the kernel kills it if the parent dies. Processes are signalled
//! only through their handles, never by name.

use crate::{TimedOut, netns, try_eventually};
use parking_lot::Mutex;
use std::ffi::{OsStr, OsString};
use std::fs::{self, File, OpenOptions};
use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc;
use std::time::Duration;

#[doc(hidden)]
pub use crate::compat::process_names::*;

/// The number of output lines that an error includes.
const OUTPUT_TAIL_LINES: usize = 200;
/// The timeout for one HTTP request.
const HTTP_TIMEOUT: Duration = Duration::from_secs(2);
/// The time for all threads to stop after SIGSTOP, which can be long on a busy machine.
const PAUSE_TIMEOUT: Duration = Duration::from_secs(30);
/// The limit on the bytes that are read from an HTTP response.
const MAX_RESPONSE_BYTES: u64 = 64 << 10;

/// A failure to start, signal or wait for a child process.
#[derive(thiserror::Error, Debug)]
pub enum ProcessError {
    #[error("start {program}")]
    Start { program: String, source: io::Error },
    #[error("send {signal} to {program} (pid {pid})")]
    Signal { program: String, pid: u32, signal: &'static str, source: io::Error },
    #[error("wait for {program} (pid {pid})")]
    Wait { program: String, pid: u32, source: io::Error },
    #[error("{program} exited with {status} while we waited for {awaited}; its output:\n{output}")]
    Exited { program: String, status: ExitStatus, awaited: String, output: String },
    #[error("{program} timed out while we waited for {awaited}: {timed_out}; its output:\n{output}")]
    TimedOut { program: String, awaited: String, timed_out: TimedOut, output: String },
}

/// A process to be started.
pub struct Builder {
    program: OsString,
    args: Vec<OsString>,
    envs: Vec<(OsString, Option<OsString>)>,
    dir: Option<PathBuf>,
    log: PathBuf,
}

/// A child process, which may have exited.
pub struct Process {
    program: String,
    child: Mutex<Child>,
    pid: u32,
    log: PathBuf,
    /// The offset in the log at which this process's output begins. Earlier bytes are from previous processes.
    log_start: usize,
}

impl Builder {
    /// Describes a process that writes both output streams to a new file in `log_dir`, named after the program.
    pub fn new(program: impl AsRef<OsStr>, log_dir: &Path) -> Builder {
        static COUNT: AtomicU64 = AtomicU64::new(0);
        let program = program.as_ref().to_owned();
        let name = Path::new(&program).file_name().unwrap_or(&program).to_string_lossy().into_owned();
        let log = log_dir.join(format!("{name}-{}.log", COUNT.fetch_add(1, Ordering::Relaxed)));
        Builder { program, args: Vec::new(), envs: Vec::new(), dir: None, log }
    }

    pub fn arg(mut self, arg: impl AsRef<OsStr>) -> Builder {
        self.args.push(arg.as_ref().to_owned());
        self
    }

    pub fn args(mut self, args: impl IntoIterator<Item = impl AsRef<OsStr>>) -> Builder {
        self.args.extend(args.into_iter().map(|arg| arg.as_ref().to_owned()));
        self
    }

    pub fn env(mut self, key: impl AsRef<OsStr>, value: impl AsRef<OsStr>) -> Builder {
        self.envs.push((key.as_ref().to_owned(), Some(value.as_ref().to_owned())));
        self
    }

    /// Removes an inherited variable from the child's environment.
    pub fn env_remove(mut self, key: impl AsRef<OsStr>) -> Builder {
        self.envs.push((key.as_ref().to_owned(), None));
        self
    }

    pub fn dir(mut self, dir: &Path) -> Builder {
        self.dir = Some(dir.to_owned());
        self
    }

    /// Appends the output to `file` instead of a new file in the log directory.
    pub fn log(mut self, file: &Path) -> Builder {
        self.log = file.to_owned();
        self
    }

    /// Starts the process, without standard input, in the network namespace of the calling thread.
    pub fn spawn(self) -> Result<Process, ProcessError> {
        let program = self.program.to_string_lossy().into_owned();
        let log = self.log.clone();
        let log_start = fs::metadata(&log).map_or(0, |log| usize::try_from(log.len()).expect("the log fits in memory"));
        let child = self.start().map_err(|source| ProcessError::Start { program: program.clone(), source })?;
        Ok(Process { program, pid: child.id(), child: Mutex::new(child), log, log_start })
    }

    fn start(self) -> io::Result<Child> {
        let output = OpenOptions::new().create(true).append(true).open(&self.log)?;
        let mut command = Command::new(&self.program);
        command.args(&self.args).stdin(Stdio::null()).stdout(output.try_clone()?).stderr(output);
        for (key, value) in &self.envs {
            match value {
                Some(value) => command.env(key, value),
                None => command.env_remove(key),
            };
        }
        if let Some(dir) = &self.dir {
            command.current_dir(dir);
        }
        let namespace = netns::current()?;
        // SAFETY: The closure runs between fork and exec. It makes only system calls, and takes no lock.
        unsafe { command.pre_exec(move || prepare_child(&namespace)) };
        spawn_on_persistent_thread(command)
    }
}

/// The source of a preloaded library that blocks every sync while the file `$STALL_FILE` exists.
pub const STALLED_SYNC_SOURCE: &str = include_str!("stalled_sync.c");

/// Compiles C source into a shared library for `LD_PRELOAD`, and returns its path.
pub fn compile_preload_library(dir: &Path, name: &str, source: &str) -> PathBuf {
    let (file, library) = (dir.join(format!("{name}.c")), dir.join(format!("{name}.so")));
    fs::write(&file, source).expect("written");
    let cc = Command::new("cc").args(["-O1", "-shared", "-fPIC", "-o"]).arg(&library).arg(&file).arg("-ldl").status();
    assert!(cc.expect("a C compiler").success(), "{} does not compile", file.display());
    library
}

/// Sets the parent-death signal and enters the network namespace. Runs between fork and exec.
fn prepare_child(namespace: &File) -> io::Result<()> {
    rustix::process::set_parent_process_death_signal(Some(rustix::process::Signal::KILL))?;
    if netns::same(namespace, &netns::current()?)? { Ok(()) } else { netns::enter(namespace) }
}

/// Starts `command` from a thread that lives as long as this process. The parent-death signal fires when the spawning
/// *thread* exits, and a test's thread may exit while its children are still in use.
fn spawn_on_persistent_thread(command: Command) -> io::Result<Child> {
    type SpawnRequest = (Command, mpsc::Sender<io::Result<Child>>);
    static REQUESTS: OnceLock<mpsc::Sender<SpawnRequest>> = OnceLock::new();
    let requests = REQUESTS.get_or_init(|| {
        let (requests, inbox) = mpsc::channel::<SpawnRequest>();
        let serve = move || {
            for (mut command, reply) in inbox {
                drop(reply.send(command.spawn()));
            }
        };
        std::thread::Builder::new().name("spawner".into()).spawn(serve).expect("a thread can be started");
        requests
    });
    let (reply, started) = mpsc::channel();
    requests.send((command, reply)).expect("the spawner lives as long as the process");
    started.recv().expect("the spawner responds to every request")
}

impl Process {
    pub fn pid(&self) -> u32 {
        self.pid
    }

    /// Returns the log file, which may begin with the output of earlier processes.
    pub fn log_path(&self) -> &Path {
        &self.log
    }

    /// Returns this process's output so far, with invalid UTF-8 replaced.
    pub fn output(&self) -> String {
        let bytes = fs::read(&self.log).unwrap_or_default();
        String::from_utf8_lossy(bytes.get(self.log_start..).unwrap_or_default()).into_owned()
    }

    /// Returns the exit status, or `None` if the process is running.
    pub fn exit_status(&self) -> Result<Option<ExitStatus>, ProcessError> {
        self.child.lock().try_wait().map_err(|source| self.cannot_wait(source))
    }

    /// Waits for a complete line of output that contains `text`, and returns it.
    pub fn wait_for_line(&self, text: &str, deadline: Duration) -> Result<String, ProcessError> {
        self.wait_for(&format!("a line with {text:?}"), deadline, |process| {
            let output = process.output();
            let complete = output.rfind('\n').map_or("", |end| &output[..end]);
            complete.lines().find(|line| line.contains(text)).map(str::to_owned)
        })
    }

    /// Waits until `GET path` at `addr` returns 200, and returns the response body.
    pub fn wait_for_http(&self, addr: SocketAddr, path: &str, deadline: Duration) -> Result<String, ProcessError> {
        self.wait_for(&format!("200 at http://{addr}{path}"), deadline, |_| match http_get(addr, path) {
            Ok((200, body)) => Ok(body),
            Ok((status, body)) => Err(format!("{status} {body}")),
            Err(error) => Err(error.to_string()),
        })
    }

    /// Waits until `condition` holds. Fails immediately, with the output, if the process exits first.
    pub fn wait_for<V: crate::Verdict>(
        &self,
        awaited: &str,
        deadline: Duration,
        mut condition: impl FnMut(&Process) -> V,
    ) -> Result<V::Value, ProcessError> {
        let result = try_eventually(deadline, || {
            // Read the status first, so that the condition sees everything that the process did before it exited.
            let ended = self.exit_status();
            match (condition(self).settle(), ended) {
                (Ok(value), _) => Ok(Ok(value)),
                (Err(_), Err(error)) => Ok(Err(error)),
                (Err(_), Ok(Some(status))) => Ok(Err(self.exited(status, awaited))),
                (Err(reason), Ok(None)) => Err(reason),
            }
        });
        result.unwrap_or_else(|timed_out| Err(self.timed_out(awaited, timed_out)))
    }

    /// Waits for the process to exit. On a timeout, the process keeps running.
    pub fn wait_exit(&self, deadline: Duration) -> Result<ExitStatus, ProcessError> {
        let result = try_eventually(deadline, || self.exit_status().transpose());
        result.unwrap_or_else(|timed_out| Err(self.timed_out("an exit", timed_out)))
    }

    /// Waits for the process to exit. Fails with its output unless the status is 0.
    pub fn wait_success(&self, deadline: Duration) -> Result<(), ProcessError> {
        let status = self.wait_exit(deadline)?;
        if status.success() { Ok(()) } else { Err(self.exited(status, "a successful exit")) }
    }

    /// Sends SIGKILL and reaps the process. Succeeds if the process has already exited.
    pub fn kill9(&self) -> Result<ExitStatus, ProcessError> {
        let mut child = self.child.lock();
        child.kill().map_err(|source| self.cannot_signal("SIGKILL", source))?;
        child.wait().map_err(|source| self.cannot_wait(source))
    }

    /// Sends SIGTERM, and waits for the process to exit.
    pub fn terminate(&self, deadline: Duration) -> Result<ExitStatus, ProcessError> {
        self.signal(libc::SIGTERM, "SIGTERM")?;
        self.wait_exit(deadline)
    }

    /// Sends SIGINT, as Ctrl-C does.
    pub fn interrupt(&self) -> Result<(), ProcessError> {
        self.signal(libc::SIGINT, "SIGINT")
    }

    /// Suspends the process with SIGSTOP until [`Process::resume`]. Its memory and sockets stay intact.
    ///
    /// Waits until every thread has stopped, because they keep running until one of them is scheduled and takes the
    /// signal.
    pub fn pause(&self) -> Result<(), ProcessError> {
        self.signal(libc::SIGSTOP, "SIGSTOP")?;
        // A process that has exited counts as stopped.
        let stopped = try_eventually(PAUSE_TIMEOUT, || all_threads_stopped(self.pid).unwrap_or(true));
        stopped.map_err(|timed_out| self.timed_out("all threads to stop", timed_out))
    }

    /// Resumes a suspended process with SIGCONT.
    pub fn resume(&self) -> Result<(), ProcessError> {
        self.signal(libc::SIGCONT, "SIGCONT")
    }

    fn signal(&self, number: i32, name: &'static str) -> Result<(), ProcessError> {
        // The lock keeps a concurrent wait from reaping the child, so its id cannot be reused yet.
        let mut child = self.child.lock();
        if child.try_wait().map_err(|source| self.cannot_wait(source))?.is_some() {
            return Err(self.cannot_signal(name, io::Error::from_raw_os_error(libc::ESRCH)));
        }
        let pid = i32::try_from(self.pid).expect("process ids fit pid_t");
        // SAFETY: `kill` takes no pointers. The child has not been reaped, so the id is still its own.
        match unsafe { libc::kill(pid, number) } {
            0 => Ok(()),
            _ => Err(self.cannot_signal(name, io::Error::last_os_error())),
        }
    }

    fn cannot_signal(&self, signal: &'static str, source: io::Error) -> ProcessError {
        ProcessError::Signal { program: self.program.clone(), pid: self.pid, signal, source }
    }

    fn cannot_wait(&self, source: io::Error) -> ProcessError {
        ProcessError::Wait { program: self.program.clone(), pid: self.pid, source }
    }

    fn exited(&self, status: ExitStatus, awaited: &str) -> ProcessError {
        let (program, awaited) = (self.program.clone(), awaited.to_owned());
        ProcessError::Exited { program, status, awaited, output: last_lines(&self.output()) }
    }

    fn timed_out(&self, awaited: &str, timed_out: TimedOut) -> ProcessError {
        let (program, awaited) = (self.program.clone(), awaited.to_owned());
        ProcessError::TimedOut { program, awaited, timed_out, output: last_lines(&self.output()) }
    }
}

/// Returns whether `/proc` shows every thread of the process as stopped.
fn all_threads_stopped(pid: u32) -> io::Result<bool> {
    for thread in fs::read_dir(format!("/proc/{pid}/task"))? {
        let Ok(stat) = fs::read_to_string(thread?.path().join("stat")) else { continue };
        // The state follows the name, which may itself contain parentheses and spaces.
        let state = stat.rsplit_once(") ").and_then(|(_, rest)| rest.chars().next());
        if !matches!(state, Some('T' | 't' | 'Z' | 'X')) {
            return Ok(false);
        }
    }
    Ok(true)
}

impl Drop for Process {
    fn drop(&mut self) {
        let ended = self.exit_status().ok().flatten();
        if ended.is_none() {
            drop(self.kill9());
        }
        if std::thread::panicking() {
            let state = ended.map_or("was running".to_owned(), |status| match status.signal() {
                Some(signal) => format!("had died of signal {signal}"),
                None => format!("had ended with {status}"),
            });
            eprintln!("--- {} (pid {}) {state}; its output:", self.program, self.pid);
            eprintln!("{}--- end of output", last_lines(&self.output()));
        }
    }
}

fn last_lines(text: &str) -> String {
    let lines: Vec<&str> = text.lines().collect();
    lines[lines.len().saturating_sub(OUTPUT_TAIL_LINES)..].iter().flat_map(|line| [line, "\n"]).collect()
}

/// Sends one GET over a new connection, and returns the status and the body.
pub fn http_get(addr: SocketAddr, path: &str) -> io::Result<(u16, String)> {
    let mut stream = TcpStream::connect_timeout(&addr, HTTP_TIMEOUT)?;
    stream.set_read_timeout(Some(HTTP_TIMEOUT))?;
    stream.write_all(format!("GET {path} HTTP/1.0\r\nHost: {addr}\r\nConnection: close\r\n\r\n").as_bytes())?;
    let mut response = Vec::new();
    stream.take(MAX_RESPONSE_BYTES).read_to_end(&mut response)?;
    let response = String::from_utf8_lossy(&response);
    let (head, body) = response.split_once("\r\n\r\n").unwrap_or((&response, ""));
    let status = head.split(' ').nth(1).and_then(|code| code.parse().ok());
    let not_http = || io::Error::new(io::ErrorKind::InvalidData, format!("{addr} does not speak HTTP"));
    Ok((status.ok_or_else(not_http)?, body.to_owned()))
}
