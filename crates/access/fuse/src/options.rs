//! Parses the comma-separated options of `-o` and fstab.

use crate::Error;
use crate::budget::REQUEST_BYTES;
use client::FileStatus;
use client::files::Entry;
use fuser::{MountOption, SessionACL};
use std::str::FromStr;
use std::time::Duration;
use types::Mode;

/// Options that are meant for mount(8), or that ask for the mount's only behaviour. `mount.fuse3` adds `dev` and
/// `suid` by itself, but a mount is always `nodev,nosuid`.
const WITHOUT_EFFECT: &str = "defaults auto noauto user users nouser nofail _netdev atime noatime relatime nodiratime \
                              norelatime diratime strictatime nostrictatime lazytime nolazytime iversion noiversion \
                              owner group silent loud nomand dev nodev suid nosuid async dirsync kernel_cache \
                              auto_cache big_writes nonempty";

pub(crate) const DEFAULT_TIMEOUT: Duration = Duration::from_secs(1);

/// Mount options, as listed in `docs/reference/fuse.md`. Of two conflicting options, the later one wins.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct Options {
    /// The `goosefs.KEY=VALUE` options, which the caller applies to its settings.
    pub settings: Vec<(String, String)>,
    pub(crate) read_only: bool,
    pub(crate) acl: SessionACL,
    /// The kernel checks permissions. Always set if callers act as different users, because cached data bypasses the
    /// daemon.
    pub(crate) default_permissions: bool,
    /// All local users have the permissions of the mount's own user.
    any_user: bool,
    pub(crate) direct_io: bool,
    pub(crate) passthrough: bool,
    pub(crate) nocto: bool,
    /// Requests wait for the cluster without a time limit.
    pub(crate) hard: bool,
    /// The kernel keeps locks by itself, for this mount alone.
    pub(crate) local_lock: bool,
    /// The owner and group with which all files are shown.
    pub(crate) uid: Option<u32>,
    pub(crate) gid: Option<u32>,
    /// The modes with which all files and all directories are shown.
    file_mode: Option<Mode>,
    directory_mode: Option<Mode>,
    attr_timeout: Option<Duration>,
    entry_timeout: Option<Duration>,
    pub(crate) max_readahead: u32,
    max_read: Option<u32>,
    pub(crate) noexec: bool,
    sync: bool,
    auto_unmount: bool,
    /// The master revokes an entry's `stable_for` by its change counter, which only [`crate::recent_lookups`] reads.
    pub(crate) is_stability_revocable: bool,
}

impl FromStr for Options {
    type Err = Error;

    fn from_str(text: &str) -> Result<Options, Error> {
        let mut options = Options { max_readahead: REQUEST_BYTES, ..Options::default() };
        let is_for_other_programs = |option: &str| option.starts_with("x-") || option.starts_with("X-");
        for option in
            text.split(',').map(str::trim).filter(|option| !option.is_empty() && !is_for_other_programs(option))
        {
            let applied = match option.split_once('=') {
                Some((name, value)) => options.set_value(name, value),
                None => options.set_flag(option),
            };
            applied.map_err(|problem| Error::Option { option: shown(option, problem), problem })?;
        }
        if options.passthrough && !options.read_only {
            return Err(Error::Option { option: "passthrough".into(), problem: "needs a read-only mount; add ro" });
        }
        options.default_permissions |= options.acl != SessionACL::Owner && !options.any_user;
        if options.replaces_modes() && options.any_user {
            return Err(Error::Option {
                option: "any_user".into(),
                problem: "would ignore the modes; use allow_other",
            });
        }
        // Only the kernel knows the modes that replace the stored ones.
        options.default_permissions |= options.replaces_modes();
        Ok(options)
    }
}

const UNKNOWN: &str = "is not supported; `goosefs fuse mount --help` lists the options";

/// Omits the value of an unknown option, which may be the key or password of another tool.
fn shown(option: &str, problem: &str) -> String {
    match option.split_once('=') {
        Some((name, _)) if problem == UNKNOWN => format!("{name}=***"),
        _ => option.to_owned(),
    }
}

impl Options {
    fn set_flag(&mut self, name: &str) -> Result<(), &'static str> {
        match name {
            "ro" | "rw" => self.read_only = name == "ro",
            "exec" | "noexec" => self.noexec = name == "noexec",
            "allow_other" => self.acl = SessionACL::All,
            "any_user" => (self.acl, self.any_user) = (SessionACL::All, true),
            "allow_root" => self.acl = SessionACL::RootAndOwner,
            "default_permissions" => self.default_permissions = true,
            "direct_io" => self.direct_io = true,
            "passthrough" => self.passthrough = true,
            "hard" | "soft" => self.hard = name == "hard",
            "nocto" => self.nocto = true,
            "local_lock" => self.local_lock = true,
            "sync" => self.sync = true,
            "auto_unmount" => self.auto_unmount = true,
            _ if WITHOUT_EFFECT.split(' ').any(|known| known == name) => {}
            _ => return Err(UNKNOWN),
        }
        Ok(())
    }

    fn set_value(&mut self, name: &str, value: &str) -> Result<(), &'static str> {
        let bytes = value.parse().map_err(|_| "needs a number of bytes below 4 GiB, such as 131072");
        let seconds = value.parse().ok().and_then(|seconds| Duration::try_from_secs_f64(seconds).ok());
        let seconds = seconds.ok_or("needs a number of seconds, such as 60 or 0.5");
        let id = value.parse().ok().filter(|id| *id != u32::MAX).ok_or("needs a numeric id, such as 1000");
        let bits = u16::from_str_radix(value, 8).ok().filter(|bits| *bits <= 0o777);
        let bits = bits.ok_or("needs an octal number up to 777");
        match name {
            "file_mode" => self.file_mode = Some(Mode::new(bits?)),
            "dir_mode" => self.directory_mode = Some(Mode::new(bits?)),
            "umask" => {
                self.file_mode = Some(Mode::new(0o777 & !bits?));
                self.directory_mode = self.file_mode;
            }
            "attr_timeout" => self.attr_timeout = Some(seconds?),
            "entry_timeout" => self.entry_timeout = Some(seconds?),
            "uid" => self.uid = Some(id?),
            "gid" => self.gid = Some(id?),
            "max_readahead" => self.max_readahead = bytes?,
            "max_read" => self.max_read = Some(bytes?),
            "fsname" => self.settings.push(("goosefs.fuse.fs.name".into(), value.into())),
            // A libfuse tuning option that is common in GooseFS deployments.
            "max_idle_threads" => {}
            // mount(8) adds the name of the account that has mounted a line with `user`.
            "user" | "comment" => {}
            _ if name.starts_with("goosefs.") => self.settings.push((name.into(), value.into())),
            _ => return Err(UNKNOWN),
        }
        Ok(())
    }

    pub fn is_read_only(&self) -> bool {
        self.read_only
    }

    /// Returns the value of `uid=`.
    pub fn uid(&self) -> Option<u32> {
        self.uid
    }

    /// Returns how long an entry holds without any check.
    pub(crate) fn stable_for(&self, entry: &Entry) -> Duration {
        if self.is_stability_revocable { Duration::ZERO } else { entry.stable_for }
    }

    /// Returns how long the attributes of an entry are cached.
    pub(crate) fn attr_timeout(&self, entry: &Entry) -> Duration {
        self.attr_timeout.unwrap_or(DEFAULT_TIMEOUT.max(self.stable_for(entry)))
    }

    /// Returns how long the name of an entry is cached.
    pub(crate) fn entry_timeout(&self, entry: &Entry) -> Duration {
        let timeout = self.entry_timeout.unwrap_or(DEFAULT_TIMEOUT.max(self.stable_for(entry)));
        if entry.is_in_table_log && !entry.status.folder {
            // Each lookup also renews the attributes.
            Duration::ZERO
        } else if entry.status.symlink.is_some() && !self.nocto {
            // The kernel follows a cached link by itself, and `open` can check only the file at the end of the path.
            timeout.min(self.stable_for(entry))
        } else {
            timeout
        }
    }

    /// Returns whether all callers act as the mount's own user.
    pub(crate) fn has_one_user(&self) -> bool {
        self.any_user || self.uid.or(self.gid).is_some() || self.replaces_modes()
    }

    pub(crate) fn replaces_modes(&self) -> bool {
        self.file_mode.or(self.directory_mode).is_some()
    }

    fn replacement(&self, status: &FileStatus) -> Option<Mode> {
        let replacement = if status.folder { self.directory_mode } else { self.file_mode };
        replacement.filter(|_| status.symlink.is_none())
    }

    pub(crate) fn shown_mode(&self, status: &FileStatus) -> Mode {
        self.replacement(status).unwrap_or(status.mode)
    }

    /// Returns the mode to store for a `chmod`. A program derives `requested` from the shown mode, so with a replaced
    /// one it must not open the file to anybody else.
    pub(crate) fn mode_to_store(&self, status: &FileStatus, requested: Mode) -> Mode {
        match self.replacement(status) {
            Some(_) => Mode::new(requested.bits() & (status.mode.bits() | 0o700)),
            None => requested,
        }
    }

    /// Returns whether the stored owner and group affect neither what a caller sees nor which callers have access.
    pub(crate) fn hides_owners(&self) -> bool {
        self.any_user && self.uid.is_some() && self.gid.is_some()
    }

    /// Returns the options that the kernel or `fusermount3` applies.
    pub(crate) fn for_kernel(&self) -> impl Iterator<Item = MountOption> {
        let options = [
            Some(MountOption::NoAtime),
            self.read_only.then_some(MountOption::RO),
            self.default_permissions.then_some(MountOption::DefaultPermissions),
            self.noexec.then_some(MountOption::NoExec),
            self.sync.then_some(MountOption::Sync),
            self.auto_unmount.then_some(MountOption::AutoUnmount),
            self.max_read.map(|bytes| MountOption::CUSTOM(format!("max_read={bytes}"))),
        ];
        options.into_iter().flatten()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fstab_options_are_accepted_and_the_last_one_wins() {
        let options: Options = "ro,_netdev,x-systemd.after=a,suid,rw, attr_timeout=0.5,goosefs.a=b=c,".parse().unwrap();
        assert_eq!(options.for_kernel().collect::<Vec<_>>(), [MountOption::NoAtime]);
        assert_eq!(options.attr_timeout, Some(Duration::from_millis(500)));
        assert_eq!(options.settings, [("goosefs.a".to_owned(), "b=c".to_owned())]);
    }

    #[test]
    fn the_generic_options_of_mount_change_nothing() {
        let options = "lazytime,strictatime,silent,user=ann,comment=a,X-mount.mkdir".parse::<Options>().unwrap();
        assert_eq!(options, "".parse().unwrap());
    }

    #[test]
    fn an_unknown_option_is_named_without_its_value() {
        for name in ["ro", "secret_key", "pw"] {
            let message = format!("{name}=hunter2").parse::<Options>().unwrap_err().to_string();
            assert!(message.contains(&format!("{name}=")) && !message.contains("hunter2"), "{message}");
        }
    }

    #[test]
    fn an_invalid_option_is_named() {
        for option in
            ["allow_others", "attr_timeout=-1", "entry_timeout=nan", "max_read=1M", "uid=ann", "umask=9", "passthrough"]
        {
            assert!(option.parse::<Options>().unwrap_err().to_string().contains(option));
        }
    }

    #[test]
    fn fuzz_mount_options() {
        let samples = [b"ro,passthrough,allow_other,attr_timeout=1.5,max_read=4096,goosefs.a=b".to_vec()];
        testkit::fuzz::fuzz("mount_options", &samples, |bytes| {
            let Ok(options) = String::from_utf8_lossy(bytes).parse::<Options>() else { return };
            assert!(options.read_only || !options.passthrough);
            assert!(options.default_permissions || options.acl == SessionACL::Owner || options.any_user);
        });
    }
}
