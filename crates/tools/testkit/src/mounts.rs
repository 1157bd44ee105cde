//! Full and failing disks in a private mount namespace.
//!
//! Reruns the test in a child process with small in-memory or loop-device file systems, which disappear when the child
//! exits. The host's mounts are unchanged.

use std::path::Path;
use std::process::Command;

#[doc(hidden)]
pub use crate::compat::mounts_names::*;

/// The environment variable that marks the child process, which has a private mount namespace.
const CHILD_MARKER: &str = "TESTKIT_OWN_MOUNTS";

/// Runs the test `name` again in a child process that may mount tmpfs, and calls `body` only in that child. `name` must
/// be a part of the test's path that no other test has. Skips the test if user namespaces are unavailable.
pub fn isolated(name: &str, body: impl FnOnce() + Send) {
    run(&["--map-root-user", "--mount"], name, body);
}

/// Like [`isolated`], with ext4 on loop devices. Skips the test unless it runs as root on a machine that has them.
pub fn isolated_with_loop_devices(name: &str, body: impl FnOnce() + Send) {
    if !rustix::process::geteuid().is_root() || !Path::new("/dev/loop-control").exists() {
        return crate::skip("needs root and loop devices");
    }
    if Command::new("mkfs.ext4").arg("-V").output().is_err() {
        return crate::skip("needs mkfs.ext4 (e2fsprogs)");
    }
    run(&["--mount"], name, body);
}

/// Checks that `unshare` works with these flags. The error is a reason for [`crate::skip`].
pub fn check_unshare(flags: &[&str]) -> Result<(), String> {
    let cause = match Command::new("unshare").args(flags).arg("true").output() {
        Ok(output) if output.status.success() => return Ok(()),
        Ok(output) => String::from_utf8_lossy(&output.stderr).trim().to_owned(),
        Err(error) => error.to_string(),
    };
    Err(format!("needs `unshare {}`: {cause}", flags.join(" ")))
}

fn run(unshare_flags: &[&str], name: &str, body: impl FnOnce() + Send) {
    if std::env::var_os(CHILD_MARKER).is_some() {
        // The test also gets a private network, because other tests are looking for free ports concurrently.
        return crate::netns::isolated(body).expect("a process that may mount may also create a network namespace");
    }
    if let Err(reason) = check_unshare(unshare_flags) {
        return crate::skip(&reason);
    }
    let output = Command::new("unshare")
        .args(unshare_flags)
        .arg(std::env::current_exe().expect("the test executable has a path"))
        .args([name, "--nocapture"])
        .env(CHILD_MARKER, "yes")
        .output()
        .expect("unshare starts");
    let (out, err) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    assert!(output.status.success() && out.contains(" 1 passed"), "{out}\n{err}");
    print!("{out}");
    if let Some(reason) = crate::skip_reason(&err) {
        crate::skip(reason);
    }
}

/// Mounts an empty tmpfs of `mib` MiB at `mount_point`.
pub fn in_memory(mount_point: &Path, mib: u64) {
    std::fs::create_dir_all(mount_point).expect("the mount point can be created");
    run_checked(Command::new("mount").args(["-t", "tmpfs", "-o", &format!("size={mib}m"), "tmpfs"]).arg(mount_point));
}

/// Limits the tmpfs at `mount_point` to `files` inodes.
pub fn limit_files(mount_point: &Path, files: u64) {
    run_checked(Command::new("mount").args(["-o", &format!("remount,nr_inodes={files}")]).arg(mount_point));
}

/// Bind-mounts a file that contains `text` over the existing file `target`, visible only to this child process. The new
/// file is created in `dir`, which must be private to the test.
pub fn override_file(target: &Path, dir: &Path, text: &str) {
    let file = dir.join(target.file_name().expect("a file has a name"));
    std::fs::write(&file, text).expect("the file is written");
    run_checked(Command::new("mount").arg("--bind").arg(&file).arg(target));
}

/// Creates an ext4 file system of `mib` MiB in the file `image`, and mounts it at `mount_point`.
pub fn ext4(image: &Path, mount_point: &Path, mib: u64) {
    std::fs::File::create(image).and_then(|file| file.set_len(mib << 20)).expect("the image file can be created");
    run_checked(Command::new("mkfs.ext4").args(["-q", "-F"]).arg(image));
    std::fs::create_dir_all(mount_point).expect("the mount point can be created");
    mount_image(image, mount_point);
}

/// Aborts the ext4 file system at `mount_point`. It becomes read-only, even for files that are open for writing.
pub fn abort(mount_point: &Path) {
    run_checked(Command::new("mount").args(["-o", "remount,abort"]).arg(mount_point));
}

/// Repairs and remounts an aborted ext4 file system, which must no longer be in use.
pub fn repair(image: &Path, mount_point: &Path) {
    run_checked(Command::new("umount").arg(mount_point));
    // Exit code 1 means that errors were corrected.
    let status = Command::new("e2fsck").args(["-f", "-y"]).arg(image).stdout(std::process::Stdio::null()).status();
    assert!(
        status.expect("e2fsck starts").code().is_some_and(|code| code <= 1),
        "e2fsck could not repair {}",
        image.display()
    );
    mount_image(image, mount_point);
}

fn mount_image(image: &Path, mount_point: &Path) {
    run_checked(Command::new("mount").args(["-t", "ext4", "-o", "loop"]).arg(image).arg(mount_point));
}

fn run_checked(command: &mut Command) {
    let status = command.status().expect("the command starts");
    assert!(status.success(), "{command:?} ended with {status}");
}

/// Creates `file` and grows it until its file system is full.
pub fn fill(file: &Path) {
    use std::io::Write;
    let mut file = std::fs::File::create(file).expect("the file can be created");
    for chunk_bytes in [64 << 10, 4 << 10] {
        let zeros = vec![0; chunk_bytes];
        while file.write_all(&zeros).is_ok() {}
    }
}
