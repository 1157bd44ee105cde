//! The names to which table formats and job committers give a meaning.

use meta::{Caller, Read, Status, StoreError};
use types::{GfsPath, InodeId, Name};

/// Prefixes of the files that declare their directory complete.
const COMMIT_MARKERS: [&str; 2] = ["_SUCCESS", "_committed_"];
/// Prefixes of the directories in which Hadoop, Spark and Hive stage the output of a job.
const STAGING_DIRECTORIES: [&str; 3] = ["_temporary", ".spark-staging", ".hive-staging"];
/// The logs of Delta Lake, Hudi and Spark's streaming sink. Everything below such a directory belongs to the log.
const UNIQUE_LOGS: [&str; 3] = [DELTA_LOG, ".hoodie", "_spark_metadata"];
const DELTA_LOG: &str = "_delta_log";
/// The logs of Iceberg, Lance and Paimon.
const COMMON_LOGS: [CommonLog; 3] = [
    CommonLog { directory: "metadata", is_entry: is_iceberg_entry, samples_after: &["0", "snap-", "v"] },
    CommonLog { directory: "_versions", is_entry: is_lance_entry, samples_after: &["0"] },
    CommonLog { directory: "snapshot", is_entry: is_paimon_entry, samples_after: &["snapshot-"] },
];
/// The number of consecutive names in each sample of a directory.
const SAMPLE_SIZE: usize = 4;
const DATA_FILE_SUFFIXES: [&str; 3] = [".parquet", ".orc", ".lance"];
/// The forms of a random id in a file's name, with `x` for a hexadecimal digit.
const RANDOM_IDS: [&str; 2] = ["xxxxxxxx-xxxx-xxxx-xxxx-xxxxxxxxxxxx", "xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx"];

/// A log whose directory has a name that other programs use too, so that only its entries identify it.
struct CommonLog {
    directory: &'static str,
    is_entry: fn(&str) -> bool,
    /// The places in name order at which such entries begin.
    samples_after: &'static [&'static str],
}

/// Returns whether readers treat the file at this path or key as proof that its directory is complete.
pub fn is_commit_marker(key: &str) -> bool {
    let name = key.rsplit('/').next().unwrap_or(key);
    COMMIT_MARKERS.iter().any(|prefix| name.starts_with(prefix))
}

/// Returns whether a path is job output that awaits its commit.
pub fn is_staged(path: &GfsPath) -> bool {
    path.names().any(|name| STAGING_DIRECTORIES.iter().any(|prefix| name.starts_with(prefix)))
}

/// Returns the directory of the table to whose log `path` belongs, if the path alone shows that.
pub fn table_of(path: &GfsPath) -> Option<&str> {
    let mut table_end = 0;
    for name in path.names() {
        let end = table_end + 1 + name.len();
        let is_own_entry = |log: &CommonLog| {
            path.as_str().get(end + 1..).is_some_and(|rest| !rest.contains('/') && (log.is_entry)(rest))
        };
        if UNIQUE_LOGS.contains(&name) || common_log(name).is_some_and(is_own_entry) {
            return Some(&path.as_str()[..table_end.max(1)]);
        }
        table_end = end;
    }
    None
}

/// Returns whether [`holds_log`] can be true for a directory of this name.
pub fn may_hold_log(name: &str) -> bool {
    common_log(name).is_some()
}

/// Returns whether the known entries of a directory with a common name show that it is a log.
pub fn holds_log(read: &dyn Read, name: &str, directory: InodeId) -> Result<bool, StoreError> {
    let Some(log) = common_log(name) else { return Ok(false) };
    for after in log.samples_after {
        let sample = meta::children(read, directory, Name::new(after).ok().as_ref(), SAMPLE_SIZE)?;
        if sample.iter().any(|(name, inode)| !inode.is_directory() && (log.is_entry)(name.as_str())) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Returns whether a path names a Parquet, ORC or Lance file with a random id. Only [below a table](is_below_table) is
/// such a file never rewritten: other writers derive ids from a job or a query.
pub fn has_data_file_name(path: &GfsPath) -> bool {
    let name = path.file_name();
    let fits = |(byte, form): (&u8, u8)| if form == b'x' { byte.is_ascii_hexdigit() } else { *byte == form };
    let has_id = |id: &&str| name.as_bytes().windows(id.len()).any(|part| part.iter().zip(id.bytes()).all(fits));
    DATA_FILE_SUFFIXES.iter().any(|suffix| name.ends_with(suffix)) && RANDOM_IDS.iter().any(has_id)
}

/// Returns whether a directory above an entry, in the same mount, has a known log of Delta Lake, Iceberg, Lance or
/// Paimon.
pub fn is_below_table(read: &dyn Read, entry: &Status) -> Result<bool, StoreError> {
    let ancestors = std::iter::successors(entry.spot.path.parent(), GfsPath::parent);
    for table in ancestors.take_while(|ancestor| ancestor.is_within(&entry.mount.path)) {
        for name in COMMON_LOGS.iter().map(|log| log.directory).chain([DELTA_LOG]) {
            let Ok(path) = Name::new(name).and_then(|name| table.join(&name)) else { continue };
            let Ok(Status { spot: log, .. }) = meta::status(read, &Caller::system(), &path)? else { continue };
            if log.inode.is_directory() && (name == DELTA_LOG || holds_log(read, name, log.inode.id)?) {
                return Ok(true);
            }
        }
    }
    Ok(false)
}

fn common_log(directory: &str) -> Option<&'static CommonLog> {
    COMMON_LOGS.iter().find(|log| log.directory == directory)
}

fn is_iceberg_entry(name: &str) -> bool {
    name.trim_end_matches(".gz").ends_with(".metadata.json")
        || name == "version-hint.text"
        || name.strip_suffix(".avro").is_some_and(|stem| stem.starts_with("snap-"))
}

fn is_lance_entry(name: &str) -> bool {
    name.strip_suffix(".manifest").is_some_and(is_number)
}

fn is_paimon_entry(name: &str) -> bool {
    name.strip_prefix("snapshot-").is_some_and(is_number) || name == "LATEST" || name == "EARLIEST"
}

fn is_number(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_common_name_is_a_log_only_together_with_its_entry() {
        for (path, table) in [
            ("/t/_delta_log", Some("/t")),
            ("/_delta_log/0.json", Some("/")),
            ("/db/t/.hoodie/timeline/1.commit", Some("/db/t")),
            ("/t/metadata/00001-ab.gz.metadata.json", Some("/t")),
            ("/t/metadata/version-hint.text", Some("/t")),
            ("/t/_versions/7.manifest", Some("/t")),
            ("/metadata/t/snapshot/snapshot-12", Some("/metadata/t")),
            ("/t/metadata", None),
            ("/t/metadata/labels.json", None),
            ("/t/metadata/old/v1.metadata.json", None),
            ("/t/snapshot/snapshot-final", None),
            ("/t/my_delta_log/0.json", None),
            ("/", None),
        ] {
            assert_eq!(table_of(&GfsPath::parse(path).expect("a path")), table, "{path}");
        }
    }
}
