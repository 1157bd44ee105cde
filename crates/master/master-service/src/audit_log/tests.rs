use super::*;
use futures::FutureExt as _;
use master_shared::config::AuditLogConfig;
use proto::admin::{BatchItem, BatchOutcome, BatchRemove, BatchRequest, BatchResponse, batch_item::Change};
use proto::grpc::file::{RenamePRequest, RenamePResponse};
use serde_json::{Value, json};
use std::path::Path;
use tonic::Response;

fn auditor() -> Auditor {
    Auditor { log: Arc::new(AuditLog::new(true, Arc::new(rpc::SystemClock))), interface: Interface::Rpc }
}

fn drain_records(log: &AuditLog) -> Vec<Value> {
    let mut batch = Vec::new();
    log.next_batch(&mut batch, Duration::ZERO);
    let lines = batch.split_inclusive(|byte| *byte == b'\n');
    lines.map(|line| serde_json::from_slice(line).expect("a line is one JSON document")).collect()
}

fn config(dir: &Path) -> AuditLogConfig {
    AuditLogConfig { file: dir.join("logs/audit.log"), file_bytes_max: 10, rotated_files_max: 2 }
}

fn read(dir: &Path, suffix: &str) -> Option<String> {
    std::fs::read_to_string(dir.join(format!("logs/audit.log{suffix}"))).ok()
}

#[test]
fn an_abandoned_call_is_recorded() {
    let auditor = auditor();
    let request = Request::new(RenamePRequest { path: Some("/a".into()), dst_path: Some("/b".into()), options: None });
    let reply: Reply<'_, RenamePResponse> = auditor.observe("Rename", request, |_| Box::pin(std::future::pending()));
    assert!(reply.now_or_never().is_none());
    let [record] = &drain_records(&auditor.log)[..] else { panic!("expected one record") };
    assert_eq!((&record["paths"], &record["result"]), (&json!(["/a", "/b"]), &json!("CANCELLED")));
}

#[test]
fn each_item_of_a_batch_has_its_own_result() {
    let auditor = auditor();
    let item = |path: &str| BatchItem { path: path.into(), change: Some(Change::Remove(BatchRemove::default())) };
    let outcome = |code: Code| BatchOutcome { code: code.into(), ..BatchOutcome::default() };
    let request = Request::new(BatchRequest { operation: None, items: vec![item("/a\n"), item("/b")] });
    let response = BatchResponse { outcomes: vec![outcome(Code::Ok), outcome(Code::PermissionDenied)] };
    let reply = auditor.observe("Apply", request, |_| Box::pin(async { Ok(Response::new(response)) }));
    assert!(reply.now_or_never().is_some());
    let summary = |record: Value| json!([record["operation"], record["paths"][0], record["result"]]);
    let records: Vec<Value> = drain_records(&auditor.log).into_iter().map(summary).collect();
    assert_eq!(records, [json!(["Remove", "/a\n", "OK"]), json!(["Remove", "/b", "PERMISSION_DENIED"])]);
}

#[test]
fn a_full_queue_drops_records_and_reports_the_gap() {
    let log = auditor().log;
    let mut call = Call::new("ann", None, Interface::Rpc, "GetStatus");
    call.paths(["/a"]);
    // One record that fills the queue.
    log.queue.lock().lines = [b"0", &vec![b' '; QUEUE_BYTES_MAX][..], b"\n"].concat();
    (0..3).for_each(|_| log.record(&call, |_| None));
    let records = drain_records(&log);
    assert_eq!((records.len(), log.lost()), (2, 3));
    assert_eq!((&records[1]["operation"], &records[1]["count"]), (&json!("RecordsLost"), &json!(3)));
    log.record(&call, |_| None);
    assert_eq!(drain_records(&log)[0]["user"], "ann");
}

#[test]
fn rotation_keeps_whole_lines_and_survives_an_archived_file() {
    let dir = tempfile::tempdir().expect("a directory");
    let (dir, config) = (dir.path(), config(dir.path()));
    let append = |text: &str| writer::append(&config, &mut text.into()).expect("written");
    append("one\ntwo\nthree\na very long line\nfour\n");
    let files = ["", ".1", ".2", ".3"].map(|suffix| read(dir, suffix));
    assert_eq!(files, [Some("four\n".into()), Some("a very long line\n".into()), Some("three\n".into()), None]);

    std::fs::remove_file(dir.join("logs/audit.log.1")).expect("removed");
    append("seventeen\n");
    assert_eq!([read(dir, ""), read(dir, ".1")], [Some("seventeen\n".into()), Some("four\n".into())]);
}

#[test]
fn a_batch_survives_a_write_error_and_follows_a_torn_line() {
    let dir = tempfile::tempdir().expect("a directory");
    let (dir, config) = (dir.path(), config(dir.path()));
    std::fs::create_dir_all(&config.file).expect("a directory is in the way");
    let mut batch = b"new\n".to_vec();
    assert!(writer::append(&config, &mut batch).is_err());

    std::fs::remove_dir(&config.file).expect("removed");
    std::fs::write(&config.file, "torn").expect("written");
    writer::append(&config, &mut batch).expect("written");
    assert_eq!(read(dir, "").as_deref(), Some("torn\nnew\n"));
}

#[test]
fn fuzz_audit_record() {
    let log = auditor().log;
    let samples = ["/a/b", "\",\"result\":\"OK\"}\n{", "\u{0}\u{2028}\\"];
    testkit::fuzz::fuzz("audit_record", &samples.map(|text| text.as_bytes().to_vec()), |bytes| {
        let text = String::from_utf8_lossy(bytes);
        let mut call = Call::new(&text, None, Interface::Web, "Remove");
        call.paths([&*text]).text("owner", &text);
        log.record(&call, |_| Some(Failure { code: Code::NotFound, message: &text }));
        let [record] = &drain_records(&log)[..] else { panic!("expected one record") };
        assert_eq!(record["result"], "NOT_FOUND");
        assert!(text.starts_with(record["paths"][0].as_str().expect("a path")));
    });
}
