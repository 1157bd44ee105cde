//! Accepts the flags and options of fstab, Mountpoint, s3fs and rclone, or names their equivalent.

use super::{Args, StoreArgs};
use clap::Args as _;
use std::ffi::OsString;

/// Flags that are other spellings of mount options.
#[derive(clap::Args, Debug)]
pub struct OptionFlags {
    /// Admit other users, as far as the modes allow
    #[arg(long)]
    allow_other: bool,
    /// Admit root
    #[arg(long)]
    allow_root: bool,
    /// Show all files as this user's
    #[arg(long, value_name = "ID")]
    uid: Option<u32>,
    /// Show all files as this group's
    #[arg(long, value_name = "ID")]
    gid: Option<u32>,
    /// Show all files with this octal mode, such as 755 to run scripts
    #[arg(long, value_name = "MODE", alias = "file-perms", value_parser = parse_mode)]
    file_mode: Option<u16>,
    /// Show all directories with this octal mode
    #[arg(long, value_name = "MODE", alias = "dir-perms", value_parser = parse_mode)]
    dir_mode: Option<u16>,
    #[arg(long, hide = true)]
    auto_unmount: bool,
    /// Asks for something that every mount does.
    #[arg(long = "allow-delete", hide = true, action = clap::ArgAction::Count)]
    #[arg(aliases = ["allow-overwrite", "allow-non-empty", "daemon"])]
    without_effect: u8,
}

impl OptionFlags {
    pub fn to_options(&self) -> Vec<String> {
        let options = [
            self.allow_other.then(|| "allow_other".to_owned()),
            self.allow_root.then(|| "allow_root".to_owned()),
            self.auto_unmount.then(|| "auto_unmount".to_owned()),
            self.uid.map(|id| format!("uid={id}")),
            self.gid.map(|id| format!("gid={id}")),
            self.file_mode.map(|mode| format!("file_mode={mode:o}")),
            self.dir_mode.map(|mode| format!("dir_mode={mode:o}")),
        ];
        options.into_iter().flatten().collect()
    }
}

fn parse_mode(text: &str) -> Result<u16, &'static str> {
    u16::from_str_radix(text, 8).map_err(|_| "expected an octal mode, such as 755")
}

/// Returns the advice for a flag that only another tool has. Its name has hyphens, and no leading ones.
pub fn equivalent(name: &str) -> Option<&'static str> {
    Some(match name {
        "prefix" => "put the prefix in the URI, as in s3://bucket/prefix",
        "max-cache-size" => "use --cache-size with a unit, such as 10GB",
        "metadata-ttl" | "stat-cache-expire" | "dir-cache-time" | "negative-metadata-ttl" => {
            "use --freshness with a unit, such as 5min, or with strict or never"
        }
        "force-path-style" | "use-path-request-style" | "s3-force-path-style" => {
            "remove it, because --endpoint-url implies it; for Amazon, use --attribute fs.s3a.path.style.access=true"
        }
        "endpoint" => "use --region for the name of a region, or --endpoint-url for a URL",
        "public-bucket" => "use --no-sign-request",
        "passwd-file" | "s3-access-key-id" | "s3-secret-access-key" | "config" => {
            "put the key in ~/.aws/credentials, or in the file that --secret-file names"
        }
        "iam-role" | "ecs" | "s3-env-auth" => {
            "remove it, because the role of an instance or container is found by itself"
        }
        "storage-class" | "s3-storage-class" => "use --attribute fs.s3a.create.storage.class=CLASS",
        "sse" | "sse-kms-key-id" | "use-sse" => {
            "use --attribute fs.s3a.encryption.algorithm=SSE-KMS, and fs.s3a.encryption.key in --secret-file"
        }
        "default-acl" | "s3-acl" => "use --attribute fs.s3a.acl.default=ACL",
        "umask" | "mp-umask" => "use --file-mode and --dir-mode, or -o umask=MASK",
        "vfs-cache-mode" | "incremental-upload" => {
            "remove it, because files are always cached, and can always be changed"
        }
        "max-threads"
        | "part-size"
        | "read-part-size"
        | "write-part-size"
        | "maximum-throughput-gbps"
        | "parallel-count"
        | "multipart-size"
        | "multireq-max"
        | "transfers"
        | "buffer-size"
        | "vfs-read-ahead"
        | "vfs-read-chunk-size" => "remove it, because transfers adapt to the measured rate",
        "log-directory" | "log-file" | "logfile" => "the log is fuse.log in the state directory; see --state-dir",
        "debug" | "dbglevel" | "log-level" => "set the variable RUST_LOG=debug",
        _ => return None,
    })
}

/// Turns each option of `-o` that names a flag of the store into that flag, because fstab can pass only options. The
/// option of another tool becomes an unknown flag, whose error names the equivalent. Mountpoint's options are its flags,
/// with their hyphens.
pub fn from_options(arguments: Vec<OsString>) -> Vec<OsString> {
    let store = StoreArgs::augment_args(clap::Command::default());
    let all = Args::augment_args(clap::Command::default());
    let is_flag = |given: &str, name: &str| {
        let is_of_another_tool = equivalent(name).is_some() && name != "umask";
        has_flag(&store, name) || is_of_another_tool || (given.contains('-') && has_flag(&all, given))
    };
    let mut rewritten = Vec::new();
    let mut arguments = arguments.into_iter().peekable();
    while let Some(argument) = arguments.next_if(|argument| argument != "--") {
        let options = match argument.to_str().and_then(|text| text.strip_prefix("-o")) {
            Some("") => arguments.next_if(|next| next.to_str().is_some()).and_then(|next| next.into_string().ok()),
            attached => attached.map(str::to_owned),
        };
        let Some(options) = options else {
            rewritten.push(argument);
            continue;
        };
        for option in options.split(',').map(str::trim).filter(|option| !option.is_empty()) {
            let (given, value) = option.split_at(option.find('=').unwrap_or(option.len()));
            let name = given.replace('_', "-");
            if !is_flag(given, &name) {
                rewritten.push(format!("-o{option}").into());
                continue;
            }
            // No shell removes the quotes of a value in fstab.
            let unquoted = value.strip_prefix("=\"").and_then(|rest| rest.strip_suffix('"'));
            let value = unquoted.map_or_else(|| value.to_owned(), |text| format!("={text}"));
            // s3fs takes an empty `use_cache` for its default.
            if name != "use-cache" || value != "=" {
                rewritten.push(format!("--{name}{value}").into());
            }
        }
    }
    rewritten.extend(arguments);
    rewritten
}

fn has_flag(command: &clap::Command, name: &str) -> bool {
    command.get_arguments().any(|flag| {
        flag.get_long() == Some(name) || flag.get_all_aliases().is_some_and(|aliases| aliases.contains(&name))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rewrite(line: &str) -> String {
        let arguments = from_options(line.split(' ').map(OsString::from).collect());
        arguments.join(" ".as_ref()).into_string().expect("the input is text")
    }

    #[test]
    fn only_the_options_that_name_a_flag_become_flags() {
        assert_eq!(
            rewrite("mount -o rw,cache_size=1GB,umask=022 -ourl=http://a_b,iam_role -- -o region=a"),
            "mount -orw --cache-size=1GB -oumask=022 --url=http://a_b --iam-role -- -o region=a"
        );
        assert_eq!(
            rewrite("mount -o read-only,allow-other,allow_root"),
            "mount --read-only --allow-other -oallow_root"
        );
    }

    #[test]
    fn quotes_are_no_part_of_a_value_and_an_empty_cache_is_the_default() {
        assert_eq!(rewrite(r#"mount -o use_cache="",use_cache=,ro,use_cache="/a""#), "mount -oro --use-cache=/a");
    }

    #[test]
    fn fuzz_mount_arguments() {
        testkit::fuzz::fuzz("mount_arguments", &[b"mount -o ro,region=a -oattribute=b=c -- d".to_vec()], |bytes| {
            let line = String::from_utf8_lossy(bytes);
            assert!(rewrite(&format!("mount {line} -- -- end")).ends_with("-- end"));
        });
    }
}
