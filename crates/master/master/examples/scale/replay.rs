//! Measures a start-up that replays a log of creates, for both metastores.

use crate::child::run_child;
use crate::fixture::{MasterHome, config, create_only, file, root, runtime, scramble};
use crate::process;
use crate::{Options, figure, float};
use journal::disk::RealDisk;
use journal::{
    AppendBatch, BatchSeq, EntryKind, HardState, JournalLog, LogEntry, MemberId, SegmentLog, SegmentOptions,
};
use master::{CacheConfig, MasterConfig, Metastore};
use meta::{Entry, Format, Ids, MAX_FEATURE_LEVEL, MountSpec, Op, RaiseRules, Record};
use rpc::SystemEntropy;
use std::path::Path;
use std::time::Duration;
use types::{AgeMs, ContainerId, InodeId, LogIndex, Mode, OperationId, Term, UnixMs};

/// The number of entries per sync.
const BATCH: u64 = 4_096;
/// The environment variable that tells the child process which metastore to use.
const METASTORE_VARIABLE: &str = "SCALE_STORE";

pub fn measure(options: &Options, dir: &Path) {
    for (store, metastore, target, minimum) in
        [("ROCKS", Metastore::Rocks, "≥ 60000", 60_000.0), ("HEAP", Metastore::Heap, "≥ 200000", 200_000.0)]
    {
        let work_dir = dir.join(store);
        let config = MasterConfig { metastore, ..config(&work_dir) };
        std::fs::create_dir_all(&config.root_ufs).expect("a root store");
        let cluster = master::format(&config, &SystemEntropy, false).expect("empty directories");
        write_log(&config, options.small_tree());
        let as_product = process::AS_PRODUCT.to_str().expect("the name is ASCII");
        let report = run_child(
            "replay",
            &work_dir,
            cluster,
            options.small_tree(),
            &[(METASTORE_VARIABLE, store), (as_product, "1")],
        );
        let rate = float(options.small_tree()) / report.time("cpu").as_secs_f64();
        let workload =
            format!("replay of {} creates over {store}, per CPU-second of the whole start", options.small_tree());
        let text = format!("{rate:.0} ({:.1} s elapsed)", report.time("took").as_secs_f64());
        figure(&workload, &text, Some((target, rate >= minimum)));
        std::fs::remove_dir_all(&work_dir).expect("the directory exists");
    }
}

/// Starts the master, and reports the CPU time and the elapsed time. Runs in the child process.
pub fn run(home: &MasterHome) {
    let is_heap = std::env::var(METASTORE_VARIABLE).is_ok_and(|store| store == "HEAP");
    let mut config = home.config.clone();
    if is_heap {
        // As in the product, the HEAP metastore has no cache.
        config = MasterConfig { metastore: Metastore::Heap, cache: CacheConfig::of_bytes(0), ..config };
    }
    let home = MasterHome { config, cluster: home.cluster };
    runtime().block_on(async {
        let (before, began) = (process::cpu(), std::time::Instant::now());
        let master = home.start().await;
        let (cpu, took) = (process::cpu() - before, began.elapsed());
        let nanos = |time: Duration| time.as_nanos();
        println!("cpu {}\ntook {}", nanos(cpu), nanos(took));
        master.stop(Duration::from_secs(10)).await.expect("the master stops");
    });
}

/// Writes the log of a master that created `files` files and was killed before its first checkpoint.
fn write_log(config: &MasterConfig, files: u64) {
    let options = SegmentOptions { segment_bytes: config.segment_bytes };
    let (mut log, recovered) = SegmentLog::open(RealDisk, &config.journal_dir, None, options).expect("formatted");
    let format = Op::Format(Format {
        cluster: recovered.cluster,
        owner: config.superuser.clone(),
        group: config.supergroup.clone(),
        mode: Mode::new(0o755),
        root: MountSpec::plain(format!("file://{}", config.root_ufs)),
    });
    // A single master raises the feature level immediately.
    let raise = Op::RaiseRules(RaiseRules { version: MAX_FEATURE_LEVEL });
    let ops = [format, raise].into_iter().chain((0..files).map(|n| create_only(file(n))));
    let mut entries = Vec::new();
    let (mut index, mut next_id, mut seq) = (0, 1, 0);
    let mut write = |entries: &mut Vec<LogEntry>, index: u64| {
        seq += 1;
        let hard_state = HardState { term: Term(1), vote: Some(MemberId(1)), commit: LogIndex(index) };
        let entries = std::mem::take(entries);
        log.append(&AppendBatch { seq: BatchSeq(seq), truncate_from: None, entries, hard_state }).expect("free space");
        log.sync().expect("a healthy disk");
    };
    for op in ops {
        index += 1;
        let count =
            if let Op::CreateFile(op) = &op { u32::try_from(op.path.depth()).expect("the value is small") } else { 1 };
        let operation = OperationId(u128::from(scramble(index)) << 64 | u128::from(index));
        let entry = Entry {
            wall: UnixMs(1_767_225_600_000 + i64::try_from(index).expect("the value is small")),
            age: AgeMs(index),
            who: root(),
            operation: (index > 2).then_some(operation),
            ids: Ids { inode: InodeId(next_id), container: ContainerId(next_id), count },
            op,
        };
        next_id += u64::from(count);
        entries.push(LogEntry {
            index: LogIndex(index),
            term: Term(1),
            kind: EntryKind::Normal,
            payload: entry.encode(),
        });
        if index % BATCH == 0 {
            write(&mut entries, index);
        }
    }
    write(&mut entries, index);
}
