//! Invalid arguments, settings and addresses.

use super::{assert_contains_all, error_message, program, run, startup_error};
use std::net::TcpListener;

#[test]
fn a_usage_error_names_the_argument_and_shows_the_usage() {
    for (args, words) in [
        (
            &["fs", "ls", "--recurive", "/"][..],
            &["--recurive", "similar", "--recursive", "Usage: goosefs fs ls", "--help"][..],
        ),
        (&["fs", "mv", "/a"], &["required arguments were not provided", "Usage: goosefs fs mv", "--help"]),
        (&["fs", "ls"], &["required arguments were not provided", "<PATH>", "--help"]),
        (&["fs", "lss", "/"], &["unrecognized subcommand 'lss'", "similar", "'ls'", "Usage: goosefs"]),
        (&["msater"], &["unrecognized subcommand 'msater'", "'master'", "--help"]),
        (&["local"], &["--dir <DIR>", "Usage: goosefs local", "--help"]),
        (&["worker", "extra"], &["unexpected argument 'extra'", "Usage: goosefs worker"]),
        (&["ns", "create", "a", "s3://b", "--wPolicy", "7"], &["'7'", "--wPolicy", "--help"]),
        (&["fs", "ls", "a/b"], &["'a/b'", "<PATH>", "not absolute", "begin it with /"]),
        (&["fs", "rm", "s3://bucket/a"], &["'s3://bucket/a'", "not a store's URI", "goosefs ns ls"]),
        (&["fs", "distributedLoad", "--replication", "0", "/a"], &["--replication", "0 is not in 1.."]),
        (&["fs", "ls", "/a/../b"], &["\"..\"", "a name must not be empty, . or .."]),
        (&["-Dnovalue", "version"], &["'novalue'", "key=value"]),
    ] {
        let (code, stderr) = run(program().args(args));
        assert_eq!(code, 2, "{args:?}: {stderr}");
        assert_contains_all(&stderr, words);
    }
}

#[test]
fn an_invalid_setting_reports_key_value_source_and_allowed_values() {
    let dir = tempfile::tempdir().expect("a directory");
    let site = dir.path().join("goosefs-site.properties");
    let location = format!("{}:2", site.display());
    for (command, key, value, reason) in [
        (&["fs", "ls", "/"][..], "goosefs.user.block.size.bytes.default", "12XB", "a size such as 64MB"),
        (&["fs", "ls", "/"], "goosefs.user.network.rpc.timeout", "soon", "a duration such as 500ms"),
        (&["fs", "ls", "/"], "goosefs.master.rpc.port", "ninety", "a whole number from 0 to 65535"),
        (&["master"], "goosefs.master.rpc.port", "70000", "a whole number from 0 to 65535"),
        (&["master"], "goosefs.master.metastore", "MYSQL", "one of ROCKS, HEAP"),
        (&["master"], "goosefs.security.authorization.permission.enabled", "perhaps", "true or false"),
        (&["worker"], "goosefs.worker.tieredstore.level0.watermark.high.ratio", "1.5", "a number from 0 to 1"),
        (&["worker"], "goosefs.worker.tieredstore.level0.dirs.quota", "lots", "each quota must be a size such as 10GB"),
        (&["fs", "ls", "/"], "goosefs.master.rpc.addresses", "host:port", "addresses such as host1:9200,host2:9200"),
    ] {
        let variable = key.to_uppercase().replace('.', "_");
        std::fs::write(&site, format!("# comment\n{key}={value}\n")).expect("written");
        for (source, invocation) in [
            ("(-D)".to_owned(), program().arg(format!("-D{key}={value}")).args(command)),
            (format!("(environment variable {variable})"), program().env(&variable, value).args(command)),
            (format!("({location})"), program().env("GOOSEFS_CONF_DIR", dir.path()).args(command)),
        ] {
            assert_contains_all(&error_message(invocation), &[key, value, &source, reason]);
        }
    }
}

#[test]
fn conflicting_settings_are_both_named() {
    for (command, settings, words) in [
        (
            "worker",
            &[
                "goosefs.worker.tieredstore.level0.watermark.low.ratio=0.9",
                "goosefs.worker.tieredstore.level0.watermark.high.ratio=0.5",
            ][..],
            &["level0.watermark.low.ratio", "must not be above watermark.high.ratio"][..],
        ),
        (
            "worker",
            &[
                "goosefs.worker.tieredstore.level0.dirs.path=/a,/b,/c",
                "goosefs.worker.tieredstore.level0.dirs.quota=1GB,2GB",
            ],
            &["level0.dirs.quota", "2 values for 3 directories", "give one each, or one for all"],
        ),
        (
            "worker",
            &["goosefs.worker.rpc.port=9999", "goosefs.worker.web.port=9999"],
            &["goosefs.worker.web.port", "9999", "goosefs.worker.rpc.port is the same", "use different ports"],
        ),
        (
            "master",
            &["goosefs.master.worker.timeout=1s", "goosefs.master.worker.heartbeat.interval=2s"],
            &["goosefs.master.worker.timeout", "1s", "longer than goosefs.master.worker.heartbeat.interval"],
        ),
        (
            "master",
            &["goosefs.master.embedded.journal.addresses=a:9202,b:9202"],
            &["embedded.journal.addresses", "a:9202,b:9202", "not in the list", "goosefs.master.hostname"],
        ),
        (
            "master",
            &["goosefs.master.hostname=a", "goosefs.master.embedded.journal.addresses=a:9202,a:9202,b:9202"],
            &["embedded.journal.addresses", "a:9202 is listed 2 times", "list each master once"],
        ),
        (
            "getConf",
            &["goosefs.logs.dir=${goosefs.log.dir}"],
            &["goosefs.logs.dir", "(-D)", "${goosefs.log.dir}", "is not a known setting"],
        ),
    ] {
        let mut command = [command].iter().fold(program(), |mut program, command| {
            program.arg(command);
            program
        });
        assert_contains_all(&error_message(command.args(settings.iter().map(|setting| format!("-D{setting}")))), words);
    }
    let mut list = program();
    list.args([
        "fs",
        "ls",
        "/",
        "-Dgoosefs.user.file.replication.durable=1",
        "-Dgoosefs.user.file.replication.durable.min=2",
    ]);
    assert_contains_all(
        &error_message(&mut list),
        &["durable.min = \"2\"", "must not exceed goosefs.user.file.replication.durable"],
    );

    let dir = tempfile::tempdir().expect("a directory");
    let variables = [("GOOSEFS_AUTH_TYPE", "SIMPLE"), ("GOOSEFS_SECURITY_AUTHENTICATION_TYPE", "NOSASL")];
    let message = error_message(program().envs(variables).arg("getConf"));
    assert_contains_all(&message, &[variables[0].0, variables[1].0, "both set", "keep one"]);
    std::fs::write(dir.path().join("goosefs-site.properties"), "# comment\ngoosefs.master.rpc.port=92\\u00\n")
        .expect("written");
    let message = error_message(program().env("GOOSEFS_CONF_DIR", dir.path()).arg("getConf"));
    assert_contains_all(
        &message,
        &["goosefs-site.properties:2", "is not valid properties syntax", "four hexadecimal digits"],
    );
}

#[test]
fn ramdisk_size_without_a_memory_tier_logs_a_warning() {
    let worker_stderr = |alias: &str| {
        let tier = |suffix: &str| format!("-Dgoosefs.worker.tieredstore.level0.{suffix}");
        let mut worker = program();
        worker.args(["worker", "-Dgoosefs.worker.ramdisk.size=1GB"]);
        // The worker exits because this directory cannot be created.
        let (code, worker_stderr) = run(worker.args([tier(&format!("alias={alias}")), tier("dirs.path=/proc/none")]));
        assert_eq!(code, 1, "{worker_stderr}");
        worker_stderr
    };
    assert_contains_all(
        &worker_stderr("SSD"),
        &["goosefs.worker.ramdisk.size has no effect", "level0.alias to MEM", "dirs.quota"],
    );
    assert!(!worker_stderr("MEM").contains("ramdisk"));
}

#[test]
fn an_unknown_key_is_an_error_for_servers_and_a_warning_for_clients() {
    for role in ["master", "worker"] {
        let stderr = error_message(program().args([role, "-Dgoosefs.master.rcp.port=1"]));
        assert_contains_all(
            &stderr,
            &["goosefs.master.rcp.port", "(-D)", "closest match is goosefs.master.rpc.port", "correct or remove"],
        );
    }
    // Unknown environment variables, and keys that no server reads, only cause a warning: they may belong to another
    // program.
    let output =
        program().args(["-Dgoosefs.user.block.sise=1", "fs", "count", "--help"]).output().expect("the process starts");
    assert!(output.status.success());
    let mut list = program();
    list.args(["-Dgoosefs.user.block.sise=1", "-Dgoosefs.user.network.rpc.timeout=1s", "fs", "ls", "/"]);
    let (code, stderr) =
        run(list.env("GOOSEFS_USER_NETWORK_RCP_TIMEOUT", "1s").env("GOOSEFS_MASTER_ADDR", "127.0.0.1:1"));
    assert_eq!(code, 1);
    assert_contains_all(
        &stderr,
        &[
            "goosefs.user.block.sise (-D) is not known and has no effect",
            "GOOSEFS_USER_NETWORK_RCP_TIMEOUT is not known",
        ],
    );
}

#[test]
fn an_unreachable_master_address_is_named() {
    let free = TcpListener::bind("127.0.0.1:0").and_then(|l| l.local_addr()).expect("an address").to_string();
    let unresolvable = "no-such-host.invalid:9200";
    for (address, reason) in [(free.as_str(), "refused"), (unresolvable, "no-such-host.invalid")] {
        let stderr = testkit::eventually(super::TIMEOUT, || {
            // On a busy machine the timeout can expire before the client has tried the address.
            let mut list = program();
            list.args(["-Dgoosefs.user.network.rpc.timeout=1s", "fs", "ls", "/"]).env("GOOSEFS_MASTER_ADDR", address);
            let stderr = error_message(&mut list);
            stderr.contains(reason).then_some(stderr)
        });
        assert_contains_all(
            &stderr,
            &["no master can be reached", address, reason, "check that one is running", "goosefs.master.rpc.addresses"],
        );
    }
    for uri in ["gfs://host/a", "gfs://host:port/a", "gfs://:9200/a"] {
        let (code, stderr) = run(program().args(["fs", "ls", uri]));
        assert_eq!(code, 2, "{stderr}");
        assert_contains_all(&stderr, &[uri, "is not a master's address such as host:9200"]);
    }
}

#[test]
fn an_unusable_bind_address_is_named() {
    let dir = tempfile::tempdir().expect("a directory");
    let state = dir.path().join("state");
    let state = state.to_str().expect("valid UTF-8");
    for (key, host, words) in [
        ("master.bind.host", "no-such-host.invalid", &["resolvable host name"][..]),
        (
            "master.bind.host",
            "192.0.2.1",
            &["cannot listen on 192.0.2.1:", "no interface of this host has the address", "0.0.0.0"],
        ),
        (
            "worker.bind.host",
            "192.0.2.1",
            &["cannot listen on 192.0.2.1:", "no interface of this host has the address", "0.0.0.0"],
        ),
        ("master.web.bind.host", "192.0.2.1", &["192.0.2.1:", "goosefs.master.web.bind.host"]),
        ("worker.web.bind.host", "192.0.2.1", &["192.0.2.1:", "goosefs.worker.web.bind.host"]),
    ] {
        let setting = format!("-Dgoosefs.{key}={host}");
        let message = super::local_startup_error(std::path::Path::new(state), &[&setting]);
        assert_contains_all(&message, words);
        assert_contains_all(&message, &[host]);
    }
}

#[test]
fn a_worker_without_a_master_logs_the_address_and_waits() {
    let dir = tempfile::tempdir().expect("a directory");
    let subdir = |name: &str| dir.path().join(name).to_str().expect("valid UTF-8").to_owned();
    let work = format!("-Dgoosefs.work.dir={}", subdir("work"));
    let message = startup_error(dir.path(), &["worker", &work]);
    assert_contains_all(&message, &["secret.key", "does not exist"]);
    let formatted = program().args(["format", &work]).output().expect("the process starts");
    assert!(formatted.status.success(), "{}", String::from_utf8_lossy(&formatted.stderr));
    let ports = testkit::ports::free_ports(3).expect("free ports");
    let settings = [
        work,
        "-Dgoosefs.master.hostname=127.0.0.1".to_owned(),
        format!("-Dgoosefs.master.internal.rpc.port={}", ports[0]),
        format!("-Dgoosefs.worker.rpc.port={}", ports[1]),
        format!("-Dgoosefs.worker.web.port={}", ports[2]),
    ];
    let worker = testkit::process::Builder::new(env!("CARGO_BIN_EXE_goosefs"), dir.path());
    let worker = worker.arg("worker").args(settings).spawn().expect("the process starts");
    let line = worker.wait_for_line("registration failed", super::TIMEOUT).expect("the message is logged");
    assert_contains_all(
        &line,
        &[
            &format!("127.0.0.1:{}", ports[0]),
            "no master responds",
            "check that a master is running",
            "configured address",
        ],
    );
    let web = ([127, 0, 0, 1], ports[2]).into();
    let (status, body) = testkit::process::http_get(web, "/readyz").expect("the request succeeds");
    assert_eq!(status, 503);
    assert_contains_all(&body, &["no master accepts this worker", &format!("127.0.0.1:{}", ports[0])]);
    assert!(worker.terminate(super::TIMEOUT).expect("the process stops").success());
}
