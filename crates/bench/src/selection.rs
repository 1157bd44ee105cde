//! The parts of `./x bench`, and the `--only PART[:ROW,...]` argument that selects them.

use clap::builder::{EnumValueParser, PossibleValue, TypedValueParser};
use clap::error::ErrorKind;
use clap::{Arg, Command, Error, ValueEnum};
use std::ffi::OsStr;

/// One group of figures.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub enum Part {
    /// Durable creates and warm status: CPU, syncs, latency
    Metadata,
    /// Three masters: replication cost and failover time
    Group,
    /// Pause of write-through files and renames when the leader is killed, silent or stalled; about 30 minutes
    Failover,
    /// Time until a new leader serves 1,000 simulated workers of 10,000 blocks each; about 3 minutes
    Takeover,
    /// ZooKeeper mode: journal flush latency against Raft, and failover time; about 2 minutes
    Zookeeper,
    /// A warm sequential read against a bare server
    Warm,
    /// Warm reads by the native client, against a plain socket
    #[value(name = "own-reads")]
    NativeReads,
    /// Cache-only and write-through writes by the native client, and a thousand concurrent readers
    #[value(name = "own-writes")]
    NativeWrites,
    /// Cold reads against a direct GET
    Cold,
    /// Transfers and renames on MinIO behind the standard remote store; about 4 minutes
    Remote,
    /// The S3 gateway beside MinIO: warm reads, listings and upload memory
    S3,
    /// Delay until active sync shows an outside change; about 2 minutes
    Sync,
    /// Listings of cold trees, the cost of rechecks, and memory on ten million keys; about 15 minutes
    Freshness,
    /// Store requests and time of small writes, renames and deletes; about 2 minutes
    Changes,
    /// A namespace with a bandwidth limit, and another one beside it; about a minute and a half
    Shares,
    /// File-browser pages by directory size; about 2 minutes
    Web,
    /// Metadata throughput with and without the audit log
    AuditLog,
    /// Spark queries and an ETL job on MinIO, against the bare connector; about 6 minutes
    Spark,
    /// Partition lookup in a Hive metastore, and the first query after `table load`
    Tables,
    /// Load jobs against rclone, their memory, and their effect on warm reads; about 4 minutes
    Jobs,
    /// Cold reads from HDFS against Hadoop's own client; about 2 minutes
    Hdfs,
    /// Store traffic and cost for a skewed mix of ETL, BI and training reads, at four cache sizes; about 2 minutes
    Savings,
    /// Reads and metadata calls with TLS and authentication, against the same without; about 2 minutes
    Security,
    /// From `helm install` to the first cached read, and warm reads in a pod; needs root, about 5 minutes
    Kubernetes,
    /// Under-store fallback with a hung or slow worker, against a direct GET
    #[value(name = "past")]
    Fallback,
    /// Random reads: bytes fetched when cold, and speed when warm
    #[value(name = "pieces")]
    RandomReads,
    /// Reads through a FUSE mount against a local file and rclone, and its memory; about 4 minutes
    Fuse,
    /// Memory under slow readers
    SlowReaders,
    /// CPU cost of the cache advisor
    Advisor,
    /// Start of a master with many files
    Start,
    /// Requests per CPU-second for official and native clients
    Wire,
    /// Requests per CPU-second inside the master process
    InProcess,
    /// Metadata load of a million objects: CPU, journal size, memory and crash recovery
    Load,
    /// Throughput and load shedding of a one-core master at twice its capacity
    Overload,
    /// Memory, disk and time for ten million files, directory entries and block locations; about 30 minutes
    Scale,
    /// Alluxio, JuiceFS, MinIO and rclone beside GooseFS; about 20 minutes
    Peers,
    /// Cold loads of a model file, against a parallel download
    Models,
    /// Checkpoints on a mount, against a direct upload
    Checkpoints,
    /// The Python package beside the official client, s3fs, the Rust client and a local disk
    Python,
    /// Store bytes and time for cold Parquet columns; about a minute
    Columns,
    /// Store bytes of epochs, hot sets and new data in a full cache
    FullCache,
    /// Many readers of one file on bandwidth-limited workers; needs root
    Hot,
    /// Disk space, inodes, memory and restart time of a worker with many small files
    SmallFiles,
    /// Reads of a data set that is larger than the page cache, against fio
    Disk,
    /// DLIO's ResNet-50 and U-Net3D on a mount, beside a local disk, JuiceFS and rclone; about 5 minutes
    Dlio,
    /// Cost per operation at ten times the files, directory size and clients, and scaling with workers; about 5 minutes
    Growth,
    /// Memory, descriptors and disk use under a mixed load through all protocols; runs only on request, 30 minutes
    Soak,
    /// Rebuild of an empty master; runs only on request, about 10 minutes with `--files 5000000`
    Rebuild,
}

/// A pattern for the parts that are modules of `tests/python/bench`.
macro_rules! script_parts {
    () => {
        Part::Changes
            | Part::Checkpoints
            | Part::Columns
            | Part::Disk
            | Part::Dlio
            | Part::Freshness
            | Part::FullCache
            | Part::Fuse
            | Part::Growth
            | Part::Hdfs
            | Part::Hot
            | Part::Jobs
            | Part::Kubernetes
            | Part::Models
            | Part::Peers
            | Part::Python
            | Part::S3
            | Part::Savings
            | Part::Security
            | Part::Shares
            | Part::SmallFiles
            | Part::Soak
            | Part::Spark
            | Part::Sync
            | Part::Tables
            | Part::Web
            | Part::Zookeeper
    };
}
pub(crate) use script_parts;

impl Part {
    /// Returns the name on the command line.
    pub fn name(self) -> String {
        self.to_possible_value().expect("no part is hidden").get_name().to_owned()
    }

    /// Returns whether a missed target is tolerated, because it depends on spare cores for clients and the store.
    pub fn is_advisory(self) -> bool {
        (self.has_rows() && !matches!(self, Part::Failover | Part::Soak)) || self == Part::AuditLog
    }

    fn has_rows(self) -> bool {
        matches!(self, Part::Failover | Part::Remote | script_parts!())
    }
}

/// A part, and the rows to measure. No rows means all rows.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Selection {
    pub part: Part,
    pub rows: Vec<String>,
}

impl Selection {
    /// Returns the parts that run without `--only`.
    pub fn defaults() -> Vec<Selection> {
        let parts = Part::value_variants().iter().filter(|part| !matches!(part, Part::Rebuild | Part::Soak));
        parts.map(|&part| Selection { part, rows: Vec::new() }).collect()
    }
}

/// Parses a [`Selection`], and lists the parts in `--help`.
#[derive(Clone)]
pub struct SelectionParser;

impl TypedValueParser for SelectionParser {
    type Value = Selection;

    fn parse_ref(&self, command: &Command, argument: Option<&Arg>, value: &OsStr) -> Result<Selection, Error> {
        let text = value.to_string_lossy();
        let (name, rows): (&str, Vec<String>) = match text.split_once(':') {
            Some((name, rows)) => (name, rows.split(',').map(str::to_owned).collect()),
            None => (&*text, Vec::new()),
        };
        let part = EnumValueParser::<Part>::new().parse_ref(command, argument, OsStr::new(name))?;
        let invalid = |cause: &str| Error::raw(ErrorKind::InvalidValue, format!("--only {text}: {cause}\n"));
        if rows.iter().any(String::is_empty) {
            return Err(invalid("a row name is empty"));
        }
        if !rows.is_empty() && !part.has_rows() {
            return Err(invalid("this part has no rows"));
        }
        Ok(Selection { part, rows })
    }

    fn possible_values(&self) -> Option<Box<dyn Iterator<Item = PossibleValue> + '_>> {
        Some(Box::new(Part::value_variants().iter().filter_map(Part::to_possible_value)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<Selection, Error> {
        SelectionParser.parse_ref(&Command::new("bench"), None, OsStr::new(text))
    }

    #[test]
    fn rows_follow_the_name_of_the_part() {
        assert_eq!(parse("small-files").expect("a part"), Selection { part: Part::SmallFiles, rows: Vec::new() });
        assert_eq!(parse("fuse:sequential,small").expect("a part").rows, ["sequential", "small"]);
    }

    #[test]
    fn a_bad_selection_names_the_cause() {
        for (text, cause) in [("fuze:small", "invalid value"), ("fuse:", "is empty"), ("wire:stat", "has no rows")] {
            let error = parse(text).expect_err(text).to_string();
            assert!(error.contains(cause), "{error}");
        }
    }
}
