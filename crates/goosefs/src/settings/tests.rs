mod site_files;

use super::*;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

fn pairs(list: &[(&str, &str)]) -> Vec<(String, String)> {
    list.iter().map(|(a, b)| ((*a).to_owned(), (*b).to_owned())).collect()
}

/// Loads settings from flags, environment variables and the text of a site file.
fn load(flags: &[(&str, &str)], variables: &[(&str, &str)], site: impl AsRef<[u8]>) -> Result<Settings, Error> {
    let dir = tempfile::tempdir().expect("a temporary directory");
    std::fs::write(dir.path().join("goosefs-site.properties"), site).expect("written");
    Settings::load(&Inputs {
        flags: pairs(flags),
        variables: pairs(variables),
        directories: vec![dir.path().join("absent"), dir.path().to_owned()],
        file: None,
    })
}

fn load_error(flags: &[(&str, &str)], variables: &[(&str, &str)], site: &str) -> String {
    load(flags, variables, site).and_then(|s| s.check_for_server()).expect_err("refused").to_string()
}

#[test]
fn precedence_is_flags_then_variables_then_file_then_defaults() {
    const KEY: &str = "goosefs.master.rpc.port";
    let port = |f: &[_], v: &[_], s: &str| load(f, v, s).expect("valid settings").port(KEY);
    let (flag, variable, site) = ([(KEY, "1")], [("GOOSEFS_MASTER_RPC_PORT", "2")], "goosefs.master.rpc.port=3");
    assert_eq!(port(&flag, &variable, site), 1);
    assert_eq!(port(&[], &variable, site), 2);
    assert_eq!(port(&[], &[], site), 3);
    assert_eq!(port(&[], &[], ""), 9200);
    let settings = load(&[], &[], "\n\n  goosefs.master.rpc.port : 3").expect("valid settings");
    assert!(settings.source(KEY).to_string().ends_with("goosefs-site.properties:3"));
}

#[test]
fn variables_may_have_special_names() {
    let settings = load(
        &[],
        &[
            ("GOOSEFS_MASTER_ADDR", "a:1,b:2"),
            ("GOOSEFS_AUTH_TYPE", "nosasl"),
            ("GOOSEFS_WORKER_TIEREDSTORE_LEVEL1_ALIAS", "hdd"),
            ("GOOSEFS_USER_CLIENT_TRANSPARENT_ACCELERATION_SCOPE", "GFS_UFS"),
            ("PATH", "/bin"),
            ("GOOSEFS_WORKER_JAVA_OPTS", "-Xmx1g"),
        ],
        "",
    )
    .expect("valid settings");
    assert_eq!(settings.addresses("goosefs.master.rpc.addresses"), [("a".to_owned(), 1), ("b".to_owned(), 2)]);
    assert_eq!(settings.word("goosefs.security.authentication.type"), "NOSASL");
    assert_eq!(settings.word("goosefs.worker.tieredstore.level1.alias"), "HDD");
    assert_eq!(settings.warnings(), Vec::<String>::new());
}

#[test]
fn unknown_variable_or_user_key_only_warns() {
    let settings = load(&[], &[("GOOSEFS_MASTRE_ADDR", "x")], "goosefs.user.file.writetype.defualt=THROUGH\n")
        .expect("valid settings");
    assert!(settings.check_for_server().is_ok());
    let warnings = settings.warnings();
    assert_eq!(warnings.len(), 2, "{warnings:?}");
    assert_eq!(warnings[0], "environment variable GOOSEFS_MASTRE_ADDR is not known and has no effect");
    assert!(warnings[1].ends_with("; the closest match is goosefs.user.file.writetype.default"), "{}", warnings[1]);
}

#[test]
fn unknown_server_key_is_fatal_and_suggests_the_closest_match() {
    let message = load_error(&[("goosefs.master.rcp.port", "1")], &[], "");
    assert_eq!(
        message,
        "setting goosefs.master.rcp.port (-D) is not known; the closest match is goosefs.master.rpc.port; correct or remove it"
    );
    let message = load_error(&[], &[], "#\ngoosefs.worker.tieredstore.level0.dir.path=/x");
    assert!(message.contains("goosefs-site.properties:2) is not known; the closest match is goosefs.worker.tieredstore.level{x}.dirs.path"), "{message}");
}

#[test]
fn invalid_value_error_names_key_value_source_and_expectation() {
    assert_eq!(
        load_error(&[], &[("GOOSEFS_USER_BLOCK_SIZE_BYTES_DEFAULT", "big")], ""),
        "setting goosefs.user.block.size.bytes.default = \"big\" (environment variable \
         GOOSEFS_USER_BLOCK_SIZE_BYTES_DEFAULT) is not valid: expected a size such as 64MB, 1.5GB or 1048576 \
         (units B, KB, MB, GB, TB, PB; base 1024)"
    );
    let message = load_error(&[], &[], "goosefs.master.metastore=DISK");
    assert!(message.ends_with("goosefs-site.properties:1) is not valid: expected one of ROCKS, HEAP"), "{message}");
}

#[test]
fn two_names_for_one_key_must_agree() {
    let both = [("GOOSEFS_MASTER_ADDR", "a:1"), ("GOOSEFS_MASTER_RPC_ADDRESSES", "b:1")];
    assert_eq!(
        load_error(&[], &both, ""),
        "environment variable GOOSEFS_MASTER_ADDR and environment variable GOOSEFS_MASTER_RPC_ADDRESSES both set \
         goosefs.master.rpc.addresses, to different values; keep one"
    );
}

#[test]
fn references_are_followed_and_bounded() {
    let settings = load(&[("goosefs.work.dir", "/data")], &[], "").expect("valid settings");
    assert_eq!(settings.path("goosefs.master.journal.folder"), PathBuf::from("/data/journal"));
    let message =
        load_error(&[("goosefs.work.dir", "${goosefs.home}"), ("goosefs.home", "${goosefs.work.dir}")], &[], "");
    assert!(message.contains("refers back to itself"), "{message}");
    let message = load_error(&[("goosefs.work.dir", "${goosefs.hoem}/x")], &[], "");
    assert!(message.ends_with("refers to ${goosefs.hoem}, which is not a known setting"), "{message}");
}

#[test]
fn secrets_are_hidden_wherever_settings_are_shown() {
    let site =
        "fs.cosn.userinfo.secretKey=hunter2\ngoosefs.master.mount.table.root.option.s3.secret.access.key=hunter2";
    let settings = load(&[], &[], site).expect("valid settings");
    assert_eq!(settings.below("fs.cosn.userinfo.")["secretKey"], "hunter2", "the store receives the secret");
    let shown = format!("{:?}", settings.shown());
    assert!(!shown.contains("hunter2"), "{shown}");
    assert_eq!(settings.shown_text("fs.cosn.userinfo.secretKey"), HIDDEN);

    let site = "fs.cosn.userinfo.secretKey=hunter2\ngoosefs.work.dir=/${fs.cosn.userinfo.secretKey}";
    let settings = load(&[], &[], site).expect("valid settings");
    assert_eq!(settings.shown_text("goosefs.work.dir"), format!("/{HIDDEN}"));
}

#[test]
fn options_override_the_file_but_command_defaults_do_not() {
    let mut settings = load(&[], &[], "goosefs.work.dir=/site\ngoosefs.master.rpc.port=1").expect("valid settings");
    settings.set_by_option("--dir", "goosefs.work.dir", "/option").expect("a valid value");
    settings.set_default("goosefs.master.rpc.port", "2").expect("a valid value");
    settings.set_default("goosefs.master.web.port", "3").expect("a valid value");
    assert_eq!(settings.word("goosefs.work.dir"), "/option");
    assert_eq!(settings.port("goosefs.master.rpc.port"), 1);
    assert_eq!(settings.port("goosefs.master.web.port"), 3);
    let mut settings = load(&[("goosefs.work.dir", "/flag")], &[], "").expect("valid settings");
    settings.set_by_option("--dir", "goosefs.work.dir", "/option").expect("a valid value");
    assert_eq!(settings.word("goosefs.work.dir"), "/flag");
}

#[test]
fn unsupported_tencent_key_is_known_and_reported_as_ineffective() {
    let settings = load(&[], &[], "goosefs.config.rpc.port=9214").expect("valid settings");
    assert!(settings.warnings().is_empty());
    let (_, warning) = &settings.not_applied()[0];
    assert!(warning.ends_with("has no effect: there is no configuration manager."), "{warning}");
}

#[test]
fn settings_reference_is_up_to_date() {
    let file = "../../docs/reference/settings.md";
    let committed = std::fs::read_to_string(file).unwrap_or_default();
    assert!(committed == markdown(), "run: cargo run -p goosefs -- docs settings > docs/reference/settings.md");
}
