//! Site files and environments as users write them.

use super::*;

fn site(text: impl AsRef<[u8]>) -> Settings {
    load(&[], &[], text).expect("valid settings")
}

#[track_caller]
fn assert_warns(settings: &Settings, key: &str, expected: &str) {
    let warnings = settings.not_applied();
    assert!(
        warnings.iter().any(|(warned_key, warning)| *warned_key == key && warning.contains(expected)),
        "{key}: {warnings:#?}"
    );
}

#[test]
fn documented_settings_are_applied_or_cause_a_warning() {
    let settings = site(include_str!("documented.properties"));
    assert_eq!(settings.warnings(), Vec::<String>::new(), "every key is known");
    assert_eq!(roles::master(&settings).expect("a master").journal_dir, Path::new("/journal"));
    assert_eq!(roles::worker(&settings).expect("a worker").directories[1].quota_bytes, 7 << 40);
    let client = crate::settings::client::client(&settings).expect("a client");
    assert_eq!((client.read_caches, client.read_chunk_bytes), (true, 4032 << 10));
    assert_warns(&settings, crate::settings::client::READ_CHUNK, "is reduced to");
    assert_warns(&settings, crate::settings::client::READ_TYPE, "is treated as CACHE");
    assert_warns(&settings, crate::settings::client::CHECKSUM, "is treated as CRC32C");
    assert_warns(&settings, compatibility::JOURNAL_TYPE, "is treated as EMBEDDED");
    assert_warns(&settings, "goosefs.worker.file.buffer.size", "has no effect");
    assert_warns(&settings, "fs.cosn.upload.part.size", "only to a root store");
}

#[test]
fn a_key_takes_precedence_over_its_alias_in_either_order() {
    let (key, alias) = ("goosefs.worker.ramdisk.size=2GB\n", "goosefs.worker.memory.size=1GB\n");
    for lines in [[key, alias], [alias, key]] {
        let settings = site(lines.concat());
        assert_eq!(settings.bytes("goosefs.worker.ramdisk.size"), 2 << 30);
        assert!(settings.warnings()[0].starts_with("setting goosefs.worker.memory.size"));
    }
    let settings = load(&[], &[("GOOSEFS_WORKER_MEMORY_SIZE", "3GB")], key).expect("valid settings");
    assert_eq!(settings.bytes("goosefs.worker.ramdisk.size"), 3 << 30, "the environment still overrides the file");
}

#[test]
fn contradictory_zookeeper_settings_are_rejected_by_name() {
    let valid = "goosefs.zookeeper.enabled=true\ngoosefs.zookeeper.address=z:2181\ngoosefs.master.journal.type=UFS\n\
                 goosefs.master.journal.folder=/shared\n";
    assert!(roles::master(&site(valid)).expect("valid settings").zookeeper.is_some());
    let without = |key: &str| valid.lines().filter(|line| !line.contains(key)).collect::<Vec<_>>().join("\n");
    for (text, key) in [
        (without("journal.type"), "goosefs.master.journal.type"),
        (without("zookeeper.address"), "goosefs.zookeeper.address"),
        (without("journal.folder"), "goosefs.master.journal.folder"),
        (format!("{valid}goosefs.master.embedded.journal.addresses=a:1,b:1"), "embedded.journal.addresses"),
    ] {
        let error = roles::master(&site(text)).expect_err(key).to_string();
        assert!(error.contains(key) && error.contains("goosefs.zookeeper.enabled"), "{error}");
    }
}

#[test]
fn a_ufs_journal_is_rejected_for_several_masters() {
    for peers in ["master.rpc.addresses=a:1,b:1", "master.embedded.journal.addresses=a:1,b:1"] {
        let error = roles::master(&site(format!("goosefs.master.journal.type=UFS\ngoosefs.{peers}"))).expect_err(peers);
        assert!(error.to_string().contains("set it to EMBEDDED"), "{error}");
    }
}

#[test]
fn unsupported_security_settings_are_rejected() {
    let master: fn(&Settings) -> Option<Error> = |settings| roles::master(settings).err();
    let worker: fn(&Settings) -> Option<Error> = |settings| roles::worker(settings).err();
    let client: fn(&Settings) -> Option<Error> = |settings| crate::settings::client::client(settings).err();
    for (role, key, value) in [
        (master, "security.authorization.permission.type", "CUSTOM"),
        (master, "security.group.mapping.class", "org.example.LdapGroupsMapping"),
        (master, "security.authentification.type", "KERBEROS"),
        (master, "master.mount.table.root.readonly", "true"),
        (worker, "security.group.mapping.class", "LdapGroupsMapping"),
        (client, "security.login.impersonation.username", "alice"),
        (client, "user.client.transparent_acceleration.cosranger.enabled", "true"),
    ] {
        let error = role(&site(format!("goosefs.{key}={value}"))).expect(key).to_string();
        assert!(error.contains(key) && error.contains("remove"), "{error}");
    }
}

#[test]
fn root_store_options_are_applied_rejected_or_cause_a_warning() {
    const SSE: &str = "fs.cosn.server-side-encryption.algorithm";
    let cos = |lines: &str| site(format!("goosefs.master.mount.table.root.ufs=cosn://b-1/\n{lines}"));
    let settings = cos(&format!("{SSE}=SSE-COS\nfs.cosn.read.ahead.queue.size=8\nfs.cosn.bucket.regoin=r"));
    let applied = roles::master(&settings).expect("a master").root_properties;
    assert_eq!(applied, BTreeMap::from([(SSE.to_owned(), "SSE-COS".to_owned())]));
    assert_warns(&settings, "fs.cosn.read.ahead.queue.size", "does not use");
    assert_warns(&settings, "fs.cosn.bucket.regoin", "spelling");
    let error = roles::master(&cos("fs.cosn.client-side-encryption.enabled=true")).expect_err("rejected");
    assert!(error.to_string().contains("goosefs-site.properties:2"), "{error}");

    assert!(stores::check_namespace(&settings, "cosn://c-1", |_| false).is_err(), "encryption is not inherited");
    assert!(stores::check_namespace(&settings, "cosn://c-1", |name| name == SSE).is_ok());
    assert!(stores::check_namespace(&settings, "s3://c", |_| false).is_ok());
}

#[test]
fn a_site_file_reads_the_same_however_an_editor_saves_it() {
    let clean = "goosefs.work.dir=/données\n# comment\ns3a.secretKey=key\n";
    let marked = format!("\u{feff}{clean}");
    let variants: [Vec<u8>; 10] = [
        marked.clone().into(),
        format!("# first file\n{marked}").into(),
        marked.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        marked.encode_utf16().flat_map(u16::to_be_bytes).collect(),
        clean.chars().map(|c| u8::try_from(c).expect("Latin-1")).collect(),
        [b"# caf\xe9\n", clean.as_bytes()].concat(),
        clean.replace('\n', "\r").into(),
        clean.replace('\n', "\r\n").into(),
        clean.replace('\n', " \t\n").into(),
        clean.replace('=', "\u{a0}=\u{a0}").into(),
    ];
    for bytes in variants {
        let settings = site(&bytes);
        assert_eq!(settings.word("goosefs.master.journal.folder"), "/données/journal", "{bytes:?}");
        assert_eq!(settings.below("s3a.")["secretKey"], "key", "{bytes:?}");
        assert_eq!(settings.warnings(), Vec::<String>::new());
    }
}

#[test]
fn an_empty_value_selects_the_default() {
    let mut settings = site("goosefs.master.rpc.port=\ngoosefs.master.bind.host=");
    settings.set_default("goosefs.master.bind.host", "127.0.0.1").expect("valid");
    assert_eq!(roles::master(&settings).expect("a master").rpc_addr.to_string(), "127.0.0.1:9200");
}

#[test]
fn likely_mistakes_cause_a_warning() {
    for line in ["goosefs.work.dir=\"/data\"", "goosefs.work.dir=/data # fast disk"] {
        assert!(site(line).warnings()[0].contains("are part of the value"), "{line}");
    }
    let tier = "goosefs.worker.tieredstore.level1.dirs.path";
    assert_warns(&site(format!("{tier}=/ssd")), tier, "tieredstore.levels");
    let settings = load(&[], &[("GOOSEFS_JAVA_OPTS", "-Xmx1g -Dgoosefs.master.hostname=m")], "").expect("valid");
    assert!(settings.warnings()[0].contains("set goosefs.master.hostname in"));
}

#[test]
fn kubernetes_service_variables_are_ignored() {
    let variables = [
        ("GOOSEFS_MASTER_RPC_PORT", "tcp://127.0.0.1:9200"),
        ("GOOSEFS_MASTER_RPC_PORT_9200_TCP", "tcp://127.0.0.1:9200"),
        ("GOOSEFS_MASTER_RPC_PORT_9200_TCP_ADDR", "127.0.0.1"),
        ("GOOSEFS_MASTER_RPC_SERVICE_HOST", "127.0.0.1"),
        ("GOOSEFS_MASTER_RPC_SERVICE_PORT_GRPC", "9200"),
    ];
    let settings = load(&[], &variables, "goosefs.master.rpc.port=7").expect("valid settings");
    assert_eq!((settings.port("goosefs.master.rpc.port"), settings.warnings()), (7, Vec::new()));
}

#[test]
fn ipv6_hosts_are_advertised_in_brackets_and_bound_by_family() {
    for host in ["::1", "[::1]"] {
        let settings = site(format!(
            "goosefs.master.hostname={host}\ngoosefs.worker.hostname={host}\ngoosefs.worker.web.bind.host=0.0.0.0"
        ));
        let worker = roles::worker(&settings).expect("a worker");
        assert_eq!((worker.hostname.as_str(), worker.masters[0].as_str()), ("[::1]", "[::1]:9212"));
        assert_eq!(
            [worker.rpc_addr, worker.web_addr].map(|address| address.to_string()),
            ["[::]:9203", "0.0.0.0:9204"]
        );
        assert_eq!(roles::master(&settings).expect("a master").rpc_addr.to_string(), "[::]:9200");
        assert_eq!(crate::settings::client::client(&settings).expect("a client").masters, [("::1".to_owned(), 9200)]);
    }
}

#[test]
fn the_domain_socket_address_may_be_a_directory() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let settings = site(format!("goosefs.worker.data.server.domain.socket.address={}", dir.path().display()));
    assert_eq!(roles::worker(&settings).expect("a worker").domain_socket, Some(dir.path().join("worker-9203.sock")));
}

#[test]
fn transfer_parallelism_is_configurable() {
    let settings = site(
        "goosefs.master.ufs.rename.parallelism=3\ngoosefs.worker.ufs.read.parallelism=5\n\
         goosefs.worker.ufs.write.parallelism=7",
    );
    let (master, worker) = (roles::master(&settings).expect("a master"), roles::worker(&settings).expect("a worker"));
    assert_eq!((master.rename_parallelism, worker.read_parallelism, worker.write_parallelism), (3, Some(5), Some(7)));
}
