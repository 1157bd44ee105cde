//! Executes docs/operate/losing-a-master.md as written, with hosts named `m1` to `m4` and standard ports. Every command runs
//! verbatim, and every message that the page quotes must appear in some output.

use crate::group::support::TIMEOUT;
use client::{ClientConfig, FileSystem, MakeDirectory, WriteOptions};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use testkit::process::{Builder, Process};
use testkit::{eventually, mounts};
use types::{GfsPath, Mode, WriteType};

const PAGE: &str = include_str!("../../../../docs/operate/losing-a-master.md");
const HOSTS: [(&str, &str); 5] =
    [("m1", "127.0.1.1"), ("m2", "127.0.1.2"), ("m3", "127.0.1.3"), ("m4", "127.0.1.4"), ("w1", "127.0.1.9")];
/// The host that runs the worker, and the commands that can run on any host.
const WORKER_HOST: &str = "w1";
const ADDRESSES_KEY: &str = "goosefs.master.embedded.journal.addresses";
/// Settings that truncate the log early and keep its segments small, so that a master soon falls too far behind and a
/// small disk soon fills.
const SMALL_LOG: &str = "goosefs.master.journal.checkpoint.period.entries=50\n\
                     goosefs.master.embedded.journal.retained.entries=50\n\
                     goosefs.master.journal.log.size.bytes.max=64KB\n";
/// The sizes of the journal disk and the metastore disk of `m2`.
const DISKS_MIB: [(&str, u64); 2] = [("journal", 4), ("metastore", 64)];
/// More entries than the log retains for a stopped master.
const MANY: usize = 600;

/// A fenced block of the page. It contains commands with their output, or log lines.
struct Block {
    section: String,
    lines: Vec<String>,
}

impl Block {
    /// Returns each command with its expected output lines.
    fn commands(&self) -> Vec<(&str, &[String])> {
        let starts: Vec<usize> = (0..self.lines.len()).filter(|n| self.lines[*n].starts_with("$ ")).collect();
        let ends = starts.iter().skip(1).copied().chain([self.lines.len()]);
        starts.iter().zip(ends).map(|(&start, end)| (&self.lines[start][2..], &self.lines[start + 1..end])).collect()
    }
}

/// The blocks that have not been executed yet, in page order.
struct Page(Vec<Block>);

impl Page {
    fn parse(text: &str) -> Page {
        let (mut blocks, mut section, mut in_block) = (Vec::<Block>::new(), String::new(), false);
        for line in text.lines() {
            if let Some(fence) = line.trim().strip_prefix("```") {
                in_block = !in_block;
                if in_block {
                    assert_eq!(fence, "text", "a block in {section:?} has another language");
                    blocks.push(Block { section: section.clone(), lines: Vec::new() });
                }
            } else if in_block {
                let block = blocks.last_mut().expect("a block is open");
                block.lines.push(line.trim().to_owned());
            } else if let Some(title) = line.strip_prefix("## ") {
                title.clone_into(&mut section);
            }
        }
        Page(blocks)
    }

    /// Removes and returns the next block, which must be in `section`.
    fn next(&mut self, section: &str) -> Block {
        let block = self.0.remove(0);
        assert_eq!(block.section, section, "the page and this test differ in order: {:?}", block.lines);
        block
    }
}

/// Returns the inline code spans outside fenced blocks.
fn inline_code(text: &str) -> Vec<String> {
    let mut fenced = false;
    let prose = text.lines().filter(|line| {
        let fence = line.trim().starts_with("```");
        fenced ^= fence;
        !fence && !fenced
    });
    let prose = prose.collect::<Vec<_>>().join(" ");
    prose.split('`').skip(1).step_by(2).map(str::to_owned).collect()
}

/// Normalises the whitespace of a line, and replaces each number by `N`.
fn normalize(line: &str) -> String {
    let word = |word: &str| {
        let number = word.trim_end_matches([',', ':']);
        let digits = !number.is_empty() && number.bytes().all(|byte| byte.is_ascii_digit());
        if digits { word.replace(number, "N") } else { word.to_owned() }
    };
    line.split_whitespace().map(word).collect::<Vec<_>>().join(" ")
}

/// Returns whether `output` contains `lines` in order, ignoring the values of numbers.
fn contains_lines(output: &str, lines: &[String]) -> bool {
    let mut output = output.lines();
    lines.iter().all(|line| output.any(|actual| normalize(actual).contains(&normalize(line))))
}

/// The hosts of the test and the servers that run on them.
struct Site {
    dir: PathBuf,
    servers: BTreeMap<String, Process>,
    /// The output of all commands and stopped servers.
    transcript: String,
    command_count: usize,
}

impl Site {
    fn new(dir: &Path, addresses: &str) -> Site {
        let names = HOSTS.map(|(name, address)| format!("{address} {name}\n")).concat();
        mounts::override_file(Path::new("/etc/hosts"), dir, &format!("127.0.0.1 localhost\n{names}"));
        std::fs::create_dir_all(dir.join("ufs")).expect("created");
        let site = Site { dir: dir.to_owned(), servers: BTreeMap::new(), transcript: String::new(), command_count: 0 };
        HOSTS.iter().for_each(|(host, _)| site.write_site_file(host, addresses));
        site
    }

    fn home(&self, host: &str) -> PathBuf {
        self.dir.join(host)
    }

    /// Writes a host's site file.
    fn write_site_file(&self, host: &str, addresses: &str) {
        let conf = self.home(host).join("conf");
        std::fs::create_dir_all(&conf).expect("created");
        let role = if host == WORKER_HOST { "worker" } else { "master" };
        let host_settings =
            ["hostname", "bind.host", "web.bind.host"].map(|key| format!("goosefs.{role}.{key}={host}\n")).concat();
        let ufs = self.dir.join("ufs");
        let text = format!(
            "{ADDRESSES_KEY}={addresses}\n{host_settings}{SMALL_LOG}goosefs.master.mount.table.root.ufs={}\n",
            ufs.display()
        );
        std::fs::write(conf.join("goosefs-site.properties"), text).expect("written");
    }

    fn copy_key_file(&self, from: &str, to: &str) {
        let key = |host| self.home(host).join("secret.key");
        std::fs::copy(key(from), key(to)).expect("copied");
    }

    fn spawn(&self, host: &str, command: &str, log: &str) -> Process {
        let mut words = command.split_whitespace();
        assert_eq!(words.next(), Some("goosefs"), "{command}");
        let builder = Builder::new(env!("CARGO_BIN_EXE_goosefs"), &self.dir).args(words);
        let builder = builder.env("GOOSEFS_HOME", self.home(host)).env_remove("GOOSEFS_CONF_DIR");
        builder.dir(&self.home(host)).log(&self.dir.join(log)).spawn().expect("the process starts")
    }

    /// Runs a command on `host`, asserts that it exits with `code`, and returns its output. A server command is left
    /// running and returns an empty string.
    fn run_expecting(&mut self, code: i32, host: &str, command: &str) -> String {
        self.command_count += 1;
        let process = self.spawn(host, command, &format!("{}-{host}.log", self.command_count));
        if ["goosefs master", "goosefs worker"].iter().any(|server| command.starts_with(server)) {
            assert!(self.servers.insert(host.to_owned(), process).is_none(), "{host} is already running");
            return String::new();
        }
        let status = process.wait_exit(TIMEOUT).expect("the process exits");
        let output = process.output();
        assert_eq!(status.code(), Some(code), "{command} on {host}: {output}");
        self.transcript.push_str(&output);
        output
    }

    fn run(&mut self, host: &str, command: &str) -> String {
        self.run_expecting(0, host, command)
    }

    /// Repeats a command until it exits with `code`.
    fn wait_for_exit_code(&mut self, code: i32, command: &str) {
        eventually(TIMEOUT, || {
            self.command_count += 1;
            let process = self.spawn(WORKER_HOST, command, &format!("{}-{WORKER_HOST}.log", self.command_count));
            let status = process.wait_exit(TIMEOUT).expect("the process exits");
            if status.code() == Some(code) { Ok(()) } else { Err(process.output()) }
        });
    }

    /// Runs a block's commands on `host`, and asserts that each prints the lines that the block shows.
    fn run_block(&mut self, host: &str, block: &Block) {
        self.run_block_expecting(0, host, block);
    }

    fn run_block_expecting(&mut self, code: i32, host: &str, block: &Block) {
        let commands = block.commands();
        assert!(!commands.is_empty(), "no command in {:?}", block.lines);
        for (command, lines) in commands {
            let output = self.run_expecting(code, host, command);
            assert!(contains_lines(&output, lines), "{command} does not show {lines:?}: {output}");
        }
    }

    fn log(&self, host: &str) -> String {
        self.servers[host].output()
    }

    fn wait_for(&self, host: &str, words: &str) {
        self.servers[host].wait_for_line(words, TIMEOUT).expect("the message is logged");
    }

    fn kill(&mut self, host: &str) {
        let server = self.servers.remove(host).expect("the process is running");
        server.kill9().expect("killed");
        self.transcript.push_str(&server.output());
    }

    /// Stops a server with SIGTERM.
    fn stop(&mut self, host: &str) {
        let server = self.servers.remove(host).expect("the process is running");
        let status = server.terminate(TIMEOUT).expect("the process exits");
        assert!(status.success(), "{host} exited with {status}");
        self.transcript.push_str(&server.output());
    }

    fn lose_disk(&self, host: &str) {
        for name in ["journal", "metastore", "master"] {
            let Ok(entries) = std::fs::read_dir(self.home(host).join(name)) else { continue };
            for entry in entries.flatten() {
                let (path, kind) = (entry.path(), entry.file_type().expect("the entry has a file type"));
                let removed = if kind.is_dir() { std::fs::remove_dir_all(&path) } else { std::fs::remove_file(&path) };
                removed.expect("removed");
            }
        }
    }

    /// Waits until `quorum info` prints this line.
    fn wait_for_quorum_line(&mut self, line: &str) {
        eventually(TIMEOUT, || {
            let output = self.run(WORKER_HOST, "goosefs fsadmin journal quorum info");
            if contains_lines(&output, &[line.to_owned()]) { Ok(()) } else { Err(output) }
        });
    }

    /// Waits until a member has every committed entry.
    fn wait_for_catch_up(&mut self, host: &str) {
        eventually(TIMEOUT, || {
            let output = self.run(WORKER_HOST, "goosefs fsadmin journal quorum info");
            let last = |start: &str| {
                let line = output.lines().find(|line| line.trim().starts_with(start))?;
                line.split_whitespace().rev().find_map(|word| word.parse::<u64>().ok())
            };
            let (committed, member_index) = (last("Journal quorum"), last(&format!("{host}:9202")));
            if committed.is_some() && member_index >= committed { Ok(()) } else { Err(output) }
        });
    }

    fn elect(&mut self, host: &str) {
        let address = format!("{host}:9202");
        self.run(WORKER_HOST, &format!("goosefs fsadmin journal quorum elect -address {address}"));
    }
}

/// A client that uses the cluster during the procedures.
struct User {
    runtime: tokio::runtime::Runtime,
    fs: FileSystem,
    created: usize,
}

impl User {
    fn new() -> User {
        let masters = HOSTS.iter().map(|(name, _)| ((*name).to_owned(), 9200)).filter(|(name, _)| name != WORKER_HOST);
        let config = ClientConfig {
            masters: masters.collect(),
            user: "root".to_owned(),
            replicas: 1,
            replicas_min: 1,
            rpc_timeout: TIMEOUT,
            polling_timeout: TIMEOUT,
            ..ClientConfig::default()
        };
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build();
        let runtime = runtime.expect("a runtime");
        let fs = runtime.block_on(FileSystem::connect(config)).expect("a leader is elected");
        User { runtime, fs, created: 0 }
    }

    fn create_directories(&mut self, count: usize) {
        let options = MakeDirectory { recursive: false, allow_exists: false, mode: Mode::new(0o755) };
        for n in self.created..self.created + count {
            let path = GfsPath::parse(&format!("/made{n}")).expect("a path");
            self.runtime.block_on(self.fs.make_directory(&path, options)).expect("the group serves");
        }
        self.created += count;
    }

    fn write_cached(&mut self, name: &str) {
        let options = WriteOptions { write_type: Some(WriteType::MustCache), ..WriteOptions::default() };
        self.runtime.block_on(async {
            let path = GfsPath::parse(name).expect("a path");
            let mut writer = self.fs.create(&path, options).await.expect("created");
            writer.write(b"words").await.expect("written");
            writer.close().await.expect("closed");
        });
    }

    /// Asserts that every acknowledged directory exists.
    fn assert_nothing_lost(&self) {
        let root = GfsPath::parse("/").expect("a path");
        let listed = self.runtime.block_on(self.fs.list_all(&root)).expect("listed");
        let created = listed.iter().filter(|entry| entry.path.as_str().starts_with("/made")).count();
        assert_eq!(created, self.created);
    }
}

fn restart_with_intact_disk(page: &mut Page, site: &mut Site, user: &mut User) {
    let section = "A master is down and its disk is intact";
    user.create_directories(MANY);
    site.run(WORKER_HOST, "goosefs fsadmin journal checkpoint");
    site.run_block("m2", &page.next(section));
    site.wait_for_catch_up("m2");
    let log = page.next(section);
    assert!(contains_lines(&site.log("m2"), &log.lines), "{:?} in {}", log.lines, site.log("m2"));
}

fn recover_from_full_disk(page: &mut Page, site: &mut Site, user: &mut User) {
    let filler = site.home("m2").join("metastore/somebody-elses");
    mounts::fill(&filler);
    site.wait_for("m2", "the metastore disk is nearly full");
    std::fs::remove_file(&filler).expect("removed");
    site.wait_for("m2", "the metastore disk has free space again");
    let filler = site.home("m2").join("journal/somebody-elses");
    mounts::fill(&filler);
    eventually(TIMEOUT, || {
        user.create_directories(20);
        site.servers["m2"].exit_status().expect("the status is returned").is_some()
    });
    site.kill("m2");
    site.run_block(WORKER_HOST, &page.next("A master's disk is full or failing"));
    std::fs::remove_file(&filler).expect("removed");
    site.run("m2", "goosefs master");
    site.wait_for_catch_up("m2");
}

fn recover_from_lost_disk(page: &mut Page, site: &mut Site, user: &mut User) {
    let section = "A master has lost its disk";
    site.kill("m2");
    site.lose_disk("m2");
    site.run("m2", "goosefs formatMaster --force");
    site.run("m2", "goosefs master");
    site.wait_for("m2", "has a different disk than before");
    site.kill("m2");
    site.run_block("m2", &page.next(section));
    site.wait_for("m2", "this master is waiting to join a group");
    site.run_block(WORKER_HOST, &page.next(section));
    user.create_directories(10);
    site.wait_for_catch_up("m2");
}

fn replace_machine(page: &mut Page, site: &mut Site, user: &mut User) {
    let section = "Replace a machine";
    site.kill("m2");
    site.write_site_file("m4", "m1:9202,m2:9202,m3:9202,m4:9202");
    site.copy_key_file("m1", "m4");
    site.run_block("m4", &page.next(section));
    site.run_block(WORKER_HOST, &page.next(section));
    site.wait_for(WORKER_HOST, "learned the address of a master address=m4:");
    user.create_directories(10);
    site.elect("m1");
    let message = site.run_expecting(1, WORKER_HOST, "goosefs fsadmin journal quorum remove -address m1:9202");
    assert!(message.contains("transfer leadership first"), "{message}");
    site.run_block(WORKER_HOST, &page.next(section));
    site.wait_for_quorum_line("m3:9202  LEADER  AVAILABLE");
    site.stop("m1");
    site.run("m1", "goosefs master");
    site.wait_for_catch_up("m1");
    site.wait_for("m1", "using the recorded membership");
    HOSTS
        .iter()
        .filter(|(host, _)| *host != "m2")
        .for_each(|(host, _)| site.write_site_file(host, "m1:9202,m3:9202,m4:9202"));
    for host in ["m1", "m3", "m4"] {
        site.stop(host);
        site.run(host, "goosefs master");
        site.wait_for_catch_up(host);
        user.create_directories(10);
        assert!(!site.log(host).contains("using the recorded membership"), "{}", site.log(host));
    }
    // With its old address list, the worker would not find a leader on the new machine.
    site.stop("w1");
    site.run("w1", "goosefs worker");
    site.wait_for("w1", "worker ready");
}

fn recover_from_quorum_loss(page: &mut Page, site: &mut Site, user: &mut User) {
    let section = "A majority is permanently lost";
    site.wait_for_catch_up("m1");
    // The survivor never learns of the file `/lost`.
    site.kill("m1");
    user.write_cached("/lost");
    for host in ["m3", "m4"] {
        site.kill(host);
        site.lose_disk(host);
    }
    site.run_block("m1", &page.next(section));
    site.wait_for("m1", "master ready");
    user.create_directories(10);
    user.assert_nothing_lost();
    let quarantine = page.next(section);
    for (command, _) in quarantine.commands() {
        site.wait_for_exit_code(1, command);
    }
    site.run_block_expecting(1, WORKER_HOST, &quarantine);
    site.run_block(WORKER_HOST, &page.next(section));
    for (command, _) in quarantine.commands() {
        site.wait_for_exit_code(0, command);
    }
    site.run_block("m3", &page.next(section));
    site.run_block(WORKER_HOST, &page.next(section));
    site.run("m4", "goosefs formatMaster --force --join");
    site.run("m4", "goosefs master");
    site.run(WORKER_HOST, "goosefs fsadmin journal quorum add -address m4:9202 --no-wait");
    site.wait_for_quorum_line("m4:9202  FOLLOWER  AVAILABLE");
    site.wait_for_catch_up("m4");
    site.stop("m1");
    site.run("m1", "goosefs master");
    site.wait_for_catch_up("m1");
    user.create_directories(10);
    user.assert_nothing_lost();
}

fn run_page(dir: &Path) {
    let mut page = Page::parse(PAGE);
    let quotes = inline_code(PAGE);
    let setting = quotes.iter().find_map(|quote| quote.strip_prefix(ADDRESSES_KEY)?.strip_prefix('='));
    let mut site = Site::new(dir, setting.expect("the page names the setting"));
    DISKS_MIB.iter().for_each(|(name, mib)| mounts::in_memory(&site.home("m2").join(name), *mib));
    site.run("m1", "goosefs formatMaster");
    ["m2", "m3", "w1"].iter().for_each(|host| site.copy_key_file("m1", host));
    ["m2", "m3"].iter().for_each(|host| drop(site.run(host, "goosefs formatMaster")));
    site.run("w1", "goosefs formatWorker");
    ["m1", "m2", "m3"].iter().for_each(|host| drop(site.run(host, "goosefs master")));
    site.run("w1", "goosefs worker");
    site.wait_for("w1", "worker ready");
    let mut user = User::new();
    ["m1", "m2", "m3"].iter().for_each(|host| site.wait_for_catch_up(host));
    site.elect("m1");
    site.kill("m2");
    user.create_directories(10);
    site.wait_for_quorum_line("m2:9202  FOLLOWER  UNAVAILABLE");
    site.run_block(WORKER_HOST, &page.next(""));

    restart_with_intact_disk(&mut page, &mut site, &mut user);
    recover_from_full_disk(&mut page, &mut site, &mut user);
    recover_from_lost_disk(&mut page, &mut site, &mut user);
    replace_machine(&mut page, &mut site, &mut user);
    // Maintenance: the leader transfers leadership when it stops, and rejoins before the next master stops.
    site.elect("m3");
    site.stop("m3");
    assert!(site.transcript.contains("leadership transferred"), "{}", site.transcript);
    user.create_directories(10);
    site.run("m3", "goosefs master");
    site.wait_for_quorum_line("m3:9202  FOLLOWER  AVAILABLE");
    site.wait_for_catch_up("m3");
    recover_from_quorum_loss(&mut page, &mut site, &mut user);

    assert!(
        page.0.is_empty(),
        "blocks that were not executed: {:?}",
        page.0.iter().map(|block| &block.lines).collect::<Vec<_>>()
    );
    for quote in quotes.iter().filter(|quote| quote.contains(' ')) {
        let is_command = ["goosefs ", "fsadmin ", "format"].iter().any(|word| quote.starts_with(word));
        assert!(!is_command, "a command must be in a fenced block, so that it is executed: {quote}");
        let was_printed = site.transcript.contains(&**quote)
            || site.servers.values().any(|server| server.output().contains(&**quote));
        assert!(was_printed, "no output contains {quote:?}");
    }
}

#[test]
fn the_losing_a_master_page_works_as_written() {
    mounts::isolated("runbook::the_losing_a_master_page_works_as_written", || {
        let dir = tempfile::tempdir().expect("a directory");
        run_page(dir.path());
    });
}

#[test]
fn a_page_is_parsed_into_blocks_commands_and_inline_code() {
    let text = "Say `a b` and\n```text\n$ goosefs x -address m1:1\nterm 3, on\n$ goosefs y\n```\n## Next\n1. So\n   ```text\n   a line\n   ```\n";
    let mut page = Page::parse(text);
    let first = page.next("");
    let lines = ["term 3, on".to_owned()];
    assert_eq!(first.commands(), [("goosefs x -address m1:1", &lines[..]), ("goosefs y", &[][..])]);
    assert_eq!(page.next("Next").lines, ["a line"]);
    assert_eq!(inline_code(text), ["a b"]);
    assert!(contains_lines("WARN else\n  term 17, on\n", &lines) && !contains_lines("term x, on", &lines));
}
