//! Objects of under stores that cannot be shown, because their key is not a valid path or is shadowed.

use super::Finding;
use client::{FileSystem, SkippedKeys};
use proto::admin::SkippedDirectory;
use serde_json::json;
use std::collections::BTreeMap;

pub async fn check(fs: &FileSystem) -> anyhow::Result<Finding> {
    let keys = fs.skipped_keys().await?;
    let healthy_summary = "listings have found no hidden store keys";
    Ok(Finding::new(healthy_summary, format_text(&keys), to_json(&keys)))
}

/// Groups the directories by mount, and sorts each group by path.
fn by_mount(keys: &SkippedKeys) -> BTreeMap<(&str, &str), Vec<&SkippedDirectory>> {
    let mut mounts: BTreeMap<_, Vec<&SkippedDirectory>> = BTreeMap::new();
    for directory in &keys.directories {
        mounts.entry((directory.mount.as_str(), directory.ufs_uri.as_str())).or_default().push(directory);
    }
    mounts.values_mut().for_each(|directories| directories.sort_by(|a, b| a.path.cmp(&b.path)));
    mounts
}

fn total(directories: &[&SkippedDirectory]) -> u64 {
    directories.iter().map(|directory| directory.count).sum()
}

fn format_text(keys: &SkippedKeys) -> String {
    if keys.directories.is_empty() && keys.forgotten == 0 {
        return String::new();
    }
    let mut out =
        String::from("Hidden store keys (invalid paths or shadowed names), as listed since the master started:\n");
    for ((mount, uri), directories) in by_mount(keys) {
        out.push_str(&format_line!("    {mount} ({uri}): {}", total(&directories)));
        for directory in directories {
            out.push_str(&format_line!("        in {}: {}", directory.path, directory.count));
            for sample in &directory.samples {
                out.push_str(&format_line!("            {}: {}", sample.key, sample.why));
            }
        }
    }
    if keys.forgotten > 0 {
        out.push_str(&format_line!("    in directories that the master no longer tracks: {}", keys.forgotten));
    }
    out.push_str(
        "Rename or delete these objects in the store, then refresh their directories with goosefs fs ls -f.\n",
    );
    out
}

fn to_json(keys: &SkippedKeys) -> serde_json::Value {
    let directory = |directory: &&SkippedDirectory| {
        let samples = directory.samples.iter().map(|sample| json!({ "key": sample.key, "why": sample.why }));
        json!({ "path": directory.path, "count": directory.count, "samples": samples.collect::<Vec<_>>() })
    };
    let mounts = by_mount(keys).into_iter().map(|((mount, uri), directories)| {
        let directory_documents: Vec<_> = directories.iter().map(directory).collect();
        json!({ "mount": mount, "ufsUri": uri, "count": total(&directories), "directories": directory_documents })
    });
    json!({ "mounts": mounts.collect::<Vec<_>>(), "forgotten": keys.forgotten })
}

#[cfg(test)]
mod tests {
    use super::*;
    use proto::admin::SkippedKey;

    fn directory(path: &str, count: u64, key: &str) -> SkippedDirectory {
        SkippedDirectory {
            path: path.into(),
            mount: "/lake".into(),
            ufs_uri: "s3://lake/".into(),
            count,
            samples: vec![SkippedKey { key: key.into(), why: "name \"\" is not allowed".into() }],
        }
    }

    #[test]
    fn layout_of_two_directories() {
        assert_eq!(format_text(&SkippedKeys::default()), "");
        let keys = SkippedKeys {
            directories: vec![directory("/lake/b", 1, "b//"), directory("/lake/a", 4, "a//x")],
            forgotten: 7,
        };
        assert_eq!(
            format_text(&keys),
            "Hidden store keys (invalid paths or shadowed names), as listed since the master started:
    /lake (s3://lake/): 5
        in /lake/a: 4
            a//x: name \"\" is not allowed
        in /lake/b: 1
            b//: name \"\" is not allowed
    in directories that the master no longer tracks: 7
Rename or delete these objects in the store, then refresh their directories with goosefs fs ls -f.
"
        );
        let report = to_json(&keys);
        assert_eq!((&report["mounts"][0]["count"], &report["forgotten"]), (&json!(5), &json!(7)));
    }
}
