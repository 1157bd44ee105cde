//! `./x package`: builds a tarball, a Debian package, a wheel and the chart archive from a binary and `packaging/`.

use crate::suite::output;
use crate::tree::{self, Tree};
use anyhow::{Context, Result, ensure};
use clap::Args;
use rustix::fs::Mode;
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

const SITE_FILE: &str = "goosefs-site.properties";
const ALERTS: &str = "monitoring/alerts.yml";
const DASHBOARD: &str = "monitoring/dashboard.json";
const NOTICES: &str = "THIRD-PARTY-NOTICES";
const DATA: u32 = 0o644;
const EXECUTABLE: u32 = 0o755;

/// Build a tarball, a .deb, the binary's wheel and the Helm chart's archive, and print their paths and the Python wheel's
#[derive(Args, Debug)]
#[command(after_help = "Examples:\n  ./x package\n  GOOSEFS_BIN=/path/to/goosefs ./x package --out /tmp/packages")]
pub struct Package {
    /// The goosefs binary to package; `./x package` builds it
    #[arg(long, env = "GOOSEFS_BIN", value_name = "FILE")]
    binary: PathBuf,
    /// The native library for the Hadoop JAR; `./x package` builds it
    #[arg(long, env = "GOOSEFS_JNI_LIB", value_name = "FILE")]
    jni_library: PathBuf,
    /// The wheel of the Python package; `./x package` builds it
    #[arg(long, env = "GOOSEFS_WHEEL", value_name = "FILE")]
    wheel: PathBuf,
    /// Output directory [default: packages/ in cargo's target directory]
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
}

impl Package {
    pub fn run(self) -> Result<()> {
        // Packaged directories must be world-readable regardless of the caller's umask.
        rustix::process::umask(Mode::WGRP | Mode::WOTH);
        let root = tree::root()?;
        let out = std::path::absolute(self.out.unwrap_or_else(|| tree::target(&root).join("packages")))?;
        fs::create_dir_all(&out).with_context(|| format!("create {}", out.display()))?;
        let staging = tempfile::tempdir_in(&out)?;
        // Clears an inherited setgid bit, which dpkg-deb rejects.
        fs::set_permissions(&staging, Permissions::from_mode(EXECUTABLE))?;

        require_static_rocksdb(&self.binary)?;
        let binary = staging.path().join("goosefs");
        output(Command::new("strip").arg("-o").arg(&binary).arg(&self.binary))?;
        let version = release_of(&binary)?;
        let notices = write_notices(&root, "goosefs", staging.path())?;
        let jar_notices = write_notices(&root, "hadoop", staging.path())?;
        let mut build_jar = Command::new(root.join("hadoop/build"));
        let jar = output(build_jar.arg("jar").arg(&self.jni_library).arg(jar_notices))?.trim().into();
        let wheel = self.wheel.file_name().context("--wheel must name a file")?.to_string_lossy().into_owned();
        write(&staging.path().join(&wheel), read(&self.wheel)?, DATA)?;
        let tree = Tree::of_git(&root)?;
        let builder = Builder { tree, staging: staging.path(), binary, notices, jar, wheel, version };
        let mut names = vec![builder.tarball()?];
        if output(Command::new("dpkg-shlibdeps").arg("--version")).is_ok() {
            names.push(builder.deb()?);
        } else {
            eprintln!(
                "skipping the .deb: dpkg-shlibdeps is missing; build on Debian or Ubuntu with dpkg-dev installed"
            );
        }
        names.push(builder.chart()?);
        names.push(builder.binary_wheel()?);
        names.push(builder.wheel);
        for name in names {
            let path = out.join(&name);
            fs::rename(staging.path().join(name), &path).with_context(|| format!("write {}", path.display()))?;
            println!("{}", path.display());
        }
        Ok(())
    }
}

/// Rejects a demo or test binary that loads RocksDB from the build cache, which other hosts do not have.
fn require_static_rocksdb(binary: &Path) -> Result<()> {
    let libraries = output(Command::new("readelf").arg("--dynamic").arg(binary))?;
    ensure!(
        !libraries.contains("librocksdb.so"),
        "{} loads a shared RocksDB, so it would not run on other hosts; unset GOOSEFS_BIN to build a static one",
        binary.display()
    );
    Ok(())
}

/// Writes the third-party notices of the program that the crate `package` builds into `dir`, and returns their path.
fn write_notices(root: &Path, package: &str, dir: &Path) -> Result<PathBuf> {
    let path = dir.join(format!("{package}-notices"));
    write(&path, output(Command::new(root.join("x")).args(["notices", package]))?, DATA)?;
    Ok(path)
}

/// Returns the binary's version without the commit.
fn release_of(binary: &Path) -> Result<String> {
    let version = output(Command::new(binary).arg("version"))?;
    Ok(version.trim().split('+').next().unwrap_or_default().to_owned())
}

struct Builder<'a> {
    tree: Tree,
    staging: &'a Path,
    /// The stripped binary.
    binary: PathBuf,
    /// The binary's third-party notices. The JAR and the Python package's wheel contain their own.
    notices: PathBuf,
    jar: PathBuf,
    /// The wheel's file name in the staging directory.
    wheel: String,
    version: String,
}

impl Builder<'_> {
    /// Builds the tarball in the staging directory and returns its file name.
    fn tarball(&self) -> Result<String> {
        let top = format!("goosefs-{}-linux-{}", self.version, std::env::consts::ARCH);
        self.stage(&self.staging.join(&top), "/usr/local", "site-functions")?;
        let name = format!("{top}.tar.gz");
        self.archive(&name, ".", &top)?;
        Ok(name)
    }

    /// Builds the chart archive in the staging directory and returns its file name, which is that of `helm package`.
    fn chart(&self) -> Result<String> {
        for file in self.tree.files().filter(|file| file.starts_with("packaging/helm/goosefs/")) {
            write(&self.staging.join(file), read(&self.tree.root().join(file))?, DATA)?;
        }
        let name = format!("goosefs-{}.tgz", self.version);
        self.archive(&name, "packaging/helm", "goosefs")?;
        Ok(name)
    }

    /// Builds the wheel that installs the binary in the staging directory, and returns its file name.
    fn binary_wheel(&self) -> Result<String> {
        let mut script = Command::new(self.tree.root().join("packaging/binary-wheel"));
        script.arg(&self.binary).arg(&self.notices).arg(&self.version).arg(self.staging);
        Ok(output(&mut script)?.trim().to_owned())
    }

    /// Packs the directory `top` of `parent` as `name`. Both `parent` and `name` are in the staging directory.
    fn archive(&self, name: &str, parent: &str, top: &str) -> Result<()> {
        let args = ["--create", "--gzip", "--sort=name", "--owner=0", "--group=0", "--file", name, "-C", parent, top];
        self.tool("tar", &args).map(drop)
    }

    /// Builds the .deb in the staging directory and returns its file name.
    fn deb(&self) -> Result<String> {
        let root = self.staging.join("deb");
        self.stage(&root.join("usr"), "/usr", "vendor-completions")?;
        write(&root.join("usr/share/doc/goosefs/copyright"), read(&self.tree.root().join("LICENSE"))?, DATA)?;
        write(&root.join("etc/goosefs").join(SITE_FILE), self.source(SITE_FILE)?, DATA)?;
        write(&root.join("DEBIAN/conffiles"), format!("/etc/goosefs/{SITE_FILE}\n"), DATA)?;
        for script in ["postinst", "prerm", "postrm"] {
            write(&root.join("DEBIAN").join(script), self.source(&format!("debian/{script}"))?, EXECUTABLE)?;
        }

        // dpkg-shlibdeps runs only in a directory that looks like a source package.
        write(&self.staging.join("debian/control"), "Source: goosefs\n\nPackage: goosefs\nArchitecture: any\n", DATA)?;
        // The loader of this host may prefer a library that belongs to no package, such as that of a newer GCC.
        let search_first = format!("-l/lib/{}", self.tool("dpkg-architecture", &["-qDEB_HOST_MULTIARCH"])?);
        let libraries = self.tool("dpkg-shlibdeps", &[&search_first, "-O", "deb/usr/bin/goosefs"])?;
        let architecture = self.tool("dpkg", &["--print-architecture"])?;
        let usage = self.tool("du", &["--summarize", "--apparent-size", "-k", "deb"])?;
        // In a Debian version, a tilde sorts a pre-release before the release.
        let version = self.version.replace('-', "~");
        let control = self
            .source("debian/control")?
            .replace("@VERSION@", &version)
            .replace("@ARCHITECTURE@", &architecture)
            .replace("@SIZE_KIB@", usage.trim_end_matches("\tdeb"))
            .replace("@LIBRARIES@", libraries.trim_start_matches("shlibs:Depends="));
        write(&root.join("DEBIAN/control"), control, DATA)?;

        let name = format!("goosefs_{version}_{architecture}.deb");
        self.tool("dpkg-deb", &["--root-owner-group", "-Zgzip", "-z6", "--build", "deb", &name])?;
        Ok(name)
    }

    /// Writes the files common to both packages into `dir`, which will be installed as `prefix`.
    fn stage(&self, dir: &Path, prefix: &str, zsh_dir: &str) -> Result<()> {
        write(&dir.join("bin/goosefs"), read(&self.binary)?, EXECUTABLE)?;
        write(&dir.join("share/goosefs/goosefs-hadoop.jar"), read(&self.jar)?, DATA)?;
        write(&dir.join("share/goosefs").join(&self.wheel), read(&self.staging.join(&self.wheel))?, DATA)?;
        write(&dir.join("bin/goosefs-fuse"), self.source("goosefs-fuse")?, EXECUTABLE)?;
        for (name, mode) in [(SITE_FILE, DATA), ("setup-host", EXECUTABLE), (ALERTS, DATA), (DASHBOARD, DATA)] {
            write(&dir.join("share/goosefs").join(name), self.source(name)?, mode)?;
        }
        for role in ["master", "worker", "proxy"] {
            let unit = self.source("goosefs.service.in")?.replace("@ROLE@", role).replace("@PREFIX@", prefix);
            write(&dir.join(format!("lib/systemd/system/goosefs-{role}.service")), unit, DATA)?;
        }
        for (shell, path) in [
            ("bash", "share/bash-completion/completions/goosefs"),
            ("fish", "share/fish/vendor_completions.d/goosefs.fish"),
            ("zsh", &format!("share/zsh/{zsh_dir}/_goosefs")),
        ] {
            write(&dir.join(path), output(Command::new(&self.binary).args(["completions", shell]))?, DATA)?;
        }
        let man_pages = dir.join("share/man/man1");
        output(Command::new(&self.binary).args(["docs", "man"]).arg(&man_pages))?;
        output(Command::new("gzip").args(["--best", "--no-name", "--recursive"]).arg(&man_pages))?;
        write(&dir.join("share/doc/goosefs").join(NOTICES), read(&self.notices)?, DATA)?;
        let is_manual = |file: &&str| match file.split_once('/') {
            Some((directory, _)) => matches!(directory, "docs" | "design"),
            None => file.ends_with(".md"),
        };
        for file in self.tree.files().filter(is_manual).chain(["LICENSE"]) {
            write(&dir.join("share/doc/goosefs").join(file), read(&self.tree.root().join(file))?, DATA)?;
        }
        Ok(())
    }

    fn source(&self, name: &str) -> Result<String> {
        self.tree.text(&format!("packaging/{name}"))?.with_context(|| format!("packaging/{name} is not UTF-8"))
    }

    /// Runs a program in the staging directory and returns its trimmed output.
    fn tool(&self, program: &str, args: &[&str]) -> Result<String> {
        Ok(output(Command::new(program).args(args).current_dir(self.staging))?.trim().to_owned())
    }
}

fn read(path: &Path) -> Result<Vec<u8>> {
    fs::read(path).with_context(|| format!("read {}", path.display()))
}

/// Writes a file, creating its parent directories.
fn write(path: &Path, content: impl AsRef<[u8]>, mode: u32) -> Result<()> {
    path.parent()
        .map_or(Ok(()), fs::create_dir_all)
        .and_then(|()| fs::write(path, content))
        .and_then(|()| fs::set_permissions(path, Permissions::from_mode(mode)))
        .with_context(|| format!("write {}", path.display()))
}
