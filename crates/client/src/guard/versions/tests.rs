use super::*;
use types::ContainerId;

const OPENED: UnixMs = UnixMs(100_000);
const BY_READER: Action = Action::Remove { process: Some(1) };
const BY_ANOTHER: Action = Action::Remove { process: Some(2) };

fn path(text: &str) -> GfsPath {
    GfsPath::parse(text).unwrap()
}

fn version(container: u64, written_ms: i64) -> Version {
    let file = ContainerId(container).file();
    let written_outside = Some(UnixMs(written_ms));
    Version { mount: 1, inode: InodeId(7), file, fingerprint: 0, written_outside, is_as_loaded: false }
}

/// Returns a version that was written just before the open.
fn missed() -> Version {
    version(2, OPENED.0 - 1)
}

fn at(ms: u64) -> Range<Monotonic> {
    let time = Monotonic(Duration::from_millis(ms));
    time..time
}

/// Returns the state after process 1 has opened the first version of `/f`.
fn after_open() -> ServedVersions {
    let mut versions = ServedVersions::new(4);
    versions.record_open(Some(1), &path("/f"), version(1, 0), OPENED);
    versions
}

fn after_rename() -> ServedVersions {
    let mut versions = after_open();
    assert!(versions.allows(&path("/f"), Action::Move, Some(missed()), at(0)));
    versions.record_rename(&path("/f"), &path("/backup"));
    versions
}

#[test]
fn refusals_end_after_the_period_except_for_the_reader() {
    for action in [BY_READER, BY_ANOTHER, Action::Overwrite] {
        let mut versions = after_open();
        let allowed = [60_000, 61_999, 62_000].map(|ms| versions.allows(&path("/f"), action, Some(missed()), at(ms)));
        assert_eq!(allowed, [false, false, action != BY_READER], "{action:?}");
    }
}

#[test]
fn slow_lookups_do_not_use_up_the_period() {
    let mut versions = after_open();
    for ms in [0, 5_000] {
        assert!(!versions.allows(&path("/f"), BY_ANOTHER, Some(missed()), at(ms).start..at(ms + 5_000).end));
    }
}

#[test]
fn opening_the_current_version_frees_the_client_but_not_other_readers() {
    let mut versions = after_open();
    assert!(!versions.allows(&path("/f"), BY_ANOTHER, Some(missed()), at(0)));
    versions.record_open(Some(3), &path("/f"), missed(), OPENED);
    assert!(versions.allows(&path("/f"), BY_ANOTHER, Some(missed()), at(0)));
    assert!(!versions.allows(&path("/f"), BY_READER, Some(missed()), at(0)));
    versions.record_open(Some(1), &path("/f"), missed(), OPENED);
    assert!(versions.allows(&path("/f"), BY_READER, Some(missed()), at(0)));
}

#[test]
fn a_version_that_was_current_costs_one_check_and_no_refusal() {
    let later = version(2, OPENED.0 + 1);
    let own_write = Version { written_outside: None, ..missed() };
    let other_file = Version { inode: InodeId(8), ..missed() };
    for current in [Some(version(1, 0)), Some(later), Some(own_write), Some(other_file), None] {
        let mut versions = after_open();
        assert!(versions.needs_check(&path("/f"), BY_ANOTHER));
        assert!(!versions.needs_check(&path("/f"), Action::Create));
        assert!(versions.allows(&path("/f"), BY_ANOTHER, current, at(0)));
        assert!(!versions.needs_check(&path("/f"), BY_ANOTHER));
    }
}

#[test]
fn the_rule_for_a_process_allows_for_clock_skew() {
    let allows = |ms: i64| after_open().allows(&path("/f"), BY_READER, Some(version(2, OPENED.0 + ms)), at(0));
    assert_eq!([CLOCK_SKEW_MS, CLOCK_SKEW_MS + 1].map(allows), [false, true]);
}

#[test]
fn a_rename_guards_both_names_until_the_file_is_opened() {
    let mut versions = after_rename();
    assert!(versions.needs_check(&path("/f"), Action::Create));
    assert!(!versions.allows(&path("/f"), Action::Create, None, at(0)));
    assert!(!versions.allows(&path("/backup"), BY_ANOTHER, Some(missed()), at(0)));
    versions.record_open(None, &path("/backup"), missed(), OPENED);
    assert!(versions.allows(&path("/f"), Action::Create, None, at(0)));
}

#[test]
fn renaming_back_keeps_the_period_and_frees_the_other_name() {
    let mut versions = after_rename();
    assert!(!versions.allows(&path("/f"), Action::Create, None, at(0)));
    assert!(versions.was_moved(&path("/f"), &path("/backup")));
    versions.record_rename(&path("/backup"), &path("/f"));
    assert!(!versions.needs_check(&path("/backup"), Action::Create));
    assert!(!versions.allows(&path("/f"), Action::Overwrite, Some(missed()), at(1_999)));
    assert!(versions.allows(&path("/f"), Action::Overwrite, Some(missed()), at(2_000)));
}

#[test]
fn old_opens_are_forgotten() {
    let mut versions = after_open();
    for number in 0..8 {
        versions.record_open(Some(1), &path(&format!("/{number}")), missed(), OPENED);
    }
    assert!(!versions.needs_check(&path("/f"), BY_READER));
    assert!(versions.needs_check(&path("/4"), BY_READER));
}
