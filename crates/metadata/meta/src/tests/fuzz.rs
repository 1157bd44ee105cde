//! Fuzz tests of the journal entry and record decoders.

use crate::*;
use testkit::fuzz::fuzz;

/// Parses a golden file into one byte sample per line.
fn samples(golden: &str) -> Vec<Vec<u8>> {
    let lines = golden.lines().filter_map(|line| line.split_once(' '));
    let bytes = |hex: &str| {
        let digits = hex
            .as_bytes()
            .as_chunks::<2>()
            .0
            .iter()
            .map(|pair| std::str::from_utf8(pair).expect("hex digits are ASCII"));
        digits.map(|pair| u8::from_str_radix(pair, 16).expect("the golden file is hexadecimal")).collect()
    };
    let samples: Vec<Vec<u8>> = lines.map(|(_, hex)| bytes(hex)).collect();
    assert!(!samples.is_empty());
    samples
}

fn check<R: Record + PartialEq + std::fmt::Debug>(bytes: &[u8]) {
    let Ok(record) = R::decode(bytes) else { return };
    assert_eq!(R::decode(&record.encode()).ok().as_ref(), Some(&record), "the record round-trips");
}

#[test]
fn fuzz_log_entry() {
    let entries = samples(include_str!("../../golden/entries.txt"));
    fuzz("log_entry", &entries, check::<Entry>);
}

#[test]
fn fuzz_credential_record() {
    fuzz("credential_record", &samples(include_str!("../../golden/credentials.txt")), |bytes| {
        check::<Entry>(bytes);
        check::<Token>(bytes);
        check::<RevokedCertificate>(bytes);
    });
}

#[test]
fn fuzz_record() {
    let records = samples(include_str!("../../golden/records.txt"));
    fuzz("record", &records, |bytes| {
        check::<Inode>(bytes);
        check::<Parent>(bytes);
        check::<OperationRecord>(bytes);
        check::<Mount>(bytes);
        check::<Intent>(bytes);
        check::<Detached>(bytes);
        check::<Load>(bytes);
        check::<Persist>(bytes);
        check::<WorkerRecord>(bytes);
        check::<crate::WorkerOrders>(bytes);
        check::<Counters>(bytes);
        check::<SkippedContainers>(bytes);
        check::<Pins>(bytes);
        check::<Pinners>(bytes);
        check::<Limits>(bytes);
        check::<TrackingPeriods>(bytes);
        check::<AccessBitmap>(bytes);
    });
}
