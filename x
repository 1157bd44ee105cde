#!/bin/sh
# Entry point for development. Installs missing tools, provides RocksDB, then builds and runs what the command needs.
set -eu
cd "$(dirname "$0")"

usage() {
  cat <<'END'
usage: ./x COMMAND [ARGUMENT...]

  demo     build GooseFS and show a cold and a warm read; `./x demo --help` lists the flags
  test     run the lints and the tests; `./x test FILTER` runs only matching tests
           `--quick` runs the core tests and real clients without Java, and `--skip-quick` runs the others
           `--only rust` and `--only python` run the tests in one language, without the lints
           `--shard NAME` runs one part of the heavy tests, `--list-shards` names them, and `--full` runs everything
  prepare  install or build one prerequisite of the tests, and print its path; `./x prepare` lists them
  nightly  run the full suite with many random rounds, the simulator and the fuzzers (takes hours)
  bench    run the benchmarks; `./x bench --help` lists them
           `--quick --against COMMIT` compares your change with that commit in a dozen short rows
  jar      build the Hadoop client, and print the path of its JAR
  wheel    build the Python package, and print the path of its wheel
  package  build a tarball, a .deb, the wheels and the Helm chart's archive, and print their paths
  image    build the container image as an OCI archive, and print its path
  notices  print THIRD-PARTY-NOTICES for the program of one crate: `./x notices goosefs`, `hadoop` or `python`
  deny     run cargo-deny: `./x deny check licenses`, or `./x deny check advisories`, which downloads the RustSec database
  docs     build the manual as a searchable site, and print the path of its first page
           `--serve` then serves it on 127.0.0.1:8000, which its search needs; `--port N` and `--out DIR` change the defaults
  lint     run rustfmt, clippy, rustdoc, Checkstyle, ShellCheck, ruff, mypy and tidy, and check the shards and the shipped features
  cargo    run cargo with the same RocksDB and target directory as `./x test`
  clean    delete all build output and cached tools
  help     show this help

Build output goes to ${XDG_CACHE_HOME:-~/.cache}/goosefs-build. Set CARGO_TARGET_DIR to move cargo's part of it.
Set GOOSEFS_BIN to make demo, bench, package and image use an existing goosefs binary.
Set BUILD_PROFILE to choose their cargo profile, and that of jar and wheel. The default is dev for demo, tune for
`bench --quick`, and dist otherwise.
Set GOOSEFS_JNI_LIB to make them and jar use an existing libgoosefs_hadoop.so.
Set GOOSEFS_WHEEL to make package and image use an existing wheel, and GOOSEFS_PYTHON_LIB to give bench a libgoosefs_io.so.
END
}

say() { printf './x: %s\n' "$*" >&2; }
die() { say "$*"; exit 1; }

cache=${XDG_CACHE_HOME:-${HOME:?HOME is not set}/.cache}/goosefs-build
cargo_home=${CARGO_HOME:-$HOME/.cargo}
export CARGO_TARGET_DIR="${CARGO_TARGET_DIR:-$cache/target}"
# Python compiles each module at its first import, and keeps the bytecode out of the checkout. It ignores all other
# bytecode then, so it must be allowed to write, although many container images forbid that.
export PYTHONPYCACHEPREFIX="${PYTHONPYCACHEPREFIX:-$cache/bytecode}"
unset PYTHONDONTWRITEBYTECODE

# --- System packages and Rust -----------------------------------------------------------------------------------------

has_libclang() {
  [ -n "${LIBCLANG_PATH:-}" ] && return 0
  for lib in /usr/lib/llvm-*/lib/libclang*.so* /usr/lib/*/libclang*.so* /usr/lib64/libclang*.so* /usr/lib/libclang*.so*; do
    case $lib in *libclang-cpp*) continue ;; esac
    [ -e "$lib" ] && return 0
  done
  return 1
}

# Prints the missing Debian packages for $1: build, chromium, fio, fuse, image, java, notices, package, perf,
# s3fs, shellcheck, test or wheel.
missing_packages() {
  command -v g++ >/dev/null || echo g++
  command -v make >/dev/null || echo make
  has_libclang || echo libclang-dev
  # raft-rs needs protoc to generate its message types.
  command -v protoc >/dev/null || echo protobuf-compiler
  command -v git >/dev/null || echo git
  if ! command -v cargo >/dev/null && ! command -v curl >/dev/null; then echo curl ca-certificates; fi
  if [ "$1" = package ] && command -v apt-get >/dev/null; then
    command -v dpkg-shlibdeps >/dev/null || echo dpkg-dev
  fi
  if [ "$1" = image ]; then
    command -v busybox >/dev/null || echo busybox
    [ -s /etc/ssl/certs/ca-certificates.crt ] || [ -s /etc/pki/tls/certs/ca-bundle.crt ] || echo ca-certificates
  fi
  if [ "$1" = java ]; then
    command -v javac >/dev/null || echo default-jdk-headless
    command -v mvn >/dev/null || echo maven
  fi
  [ "$1" != notices ] || command -v python3 >/dev/null || echo python3
  case $1 in package | wheel) python3 -c 'import ensurepip, venv' 2>/dev/null || echo python3-venv ;; esac
  if [ "$1" = test ]; then
    command -v curl >/dev/null || echo curl
    command -v openssl >/dev/null || echo openssl
    command -v pgrep >/dev/null || echo procps
    # For the network partition tests, which run only as root.
    [ "$(id -u)" != 0 ] || command -v ip >/dev/null || echo iproute2
  fi
  if [ "$1" = fuse ]; then
    command -v fusermount3 >/dev/null || echo fuse3
    command -v bindfs >/dev/null || echo bindfs
    command -v rsync >/dev/null || echo rsync
    command -v setfacl >/dev/null || echo acl
  fi
  [ "$1" != chromium ] || command -v chromium >/dev/null || echo chromium fonts-dejavu-core
  [ "$1" != perf ] || command -v perf >/dev/null || echo linux-perf
  case $1 in fio | s3fs | shellcheck) command -v "$1" >/dev/null || echo "$1" ;; esac
}

install_packages() {
  packages=$(missing_packages "$1" | tr '\n' ' ')
  [ -n "$packages" ] || return 0
  if ! command -v apt-get >/dev/null; then
    die "missing packages: $packages(Debian names); install their equivalents and run ./x again"
  fi
  # shellcheck disable=SC2086 # word splitting is intended
  if [ "$(id -u)" = 0 ]; then
    say "installing $packages"
    export DEBIAN_FRONTEND=noninteractive
    if ! { apt-get update -qq && apt-get install -y -qq --no-install-recommends $packages; } </dev/null >&2; then
      die "apt-get could not install: $packages"
    fi
  else
    die "missing packages; run: sudo apt-get update && sudo apt-get install -y --no-install-recommends $packages"
  fi
}

# The version that the project is tested with. A machine keeps its own Rust if that is at least `wanted_rust`.
tested_rust=1.100.1

wanted_rust() { sed -n 's/^rust-version = "\(.*\)"/\1/p' Cargo.toml; }

# Succeeds if cargo, clippy and rustfmt are installed and Rust is at least the workspace's rust-version.
has_rust() {
  command -v cargo >/dev/null || return 1
  found=$(rustc --version 2>/dev/null | cut -d' ' -f2 | cut -d- -f1)
  [ -n "$found" ] || return 1
  oldest=$(printf '%s\n%s\n' "$(wanted_rust)" "$found" | sort -V | head -n 1)
  [ "$oldest" = "$(wanted_rust)" ] && cargo clippy --version >/dev/null 2>&1 && cargo fmt --version >/dev/null 2>&1
}

install_rust() {
  has_rust && return 0
  if command -v rustup >/dev/null; then
    if ! (RUSTUP_TOOLCHAIN=$tested_rust has_rust); then
      say "installing Rust $tested_rust with rustup"
      rustup toolchain install $tested_rust --no-self-update --profile minimal --component clippy,rustfmt </dev/null >&2 ||
        die "rustup could not install Rust $tested_rust; Rust $(wanted_rust) or later is needed, with clippy and rustfmt"
    fi
    has_rust || export RUSTUP_TOOLCHAIN=$tested_rust
  else
    say "installing Rust $tested_rust with rustup's installer"
    installer=$(mktemp)
    if ! { curl --proto '=https' --tlsv1.2 -sSf https://sh.rustup.rs -o "$installer" &&
      sh "$installer" -y --profile minimal --component clippy,rustfmt --default-toolchain $tested_rust; } </dev/null >&2; then
      die "rustup's installer failed; install Rust $(wanted_rust) or later with clippy and rustfmt"
    fi
    rm -f "$installer"
  fi
  hash -r
  has_rust || die "Rust $(wanted_rust) or later with clippy and rustfmt is needed; found: $(rustc --version 2>&1)"
}

# Installs missing prerequisites. A stamp file skips the checks until a tool moves or rust-version changes.
prepare_machine() {
  case $PATH in "$cargo_home/bin:"*) ;; *) PATH=$cargo_home/bin:$PATH ;; esac
  export PATH
  stamp=$cache/machine-$1
  state="$(wanted_rust) $(command -v cargo || :) $(command -v g++ || :) $(command -v make || :) $(command -v python3 || :)"
  if [ -f "$stamp" ] && [ "$(cat "$stamp")" = "$state ${RUSTUP_TOOLCHAIN:-}" ] && has_libclang &&
    command -v protoc >/dev/null; then
    return 0
  fi
  install_packages "$1"
  install_rust
  mkdir -p "$cache"
  state="$(wanted_rust) $(command -v cargo) $(command -v g++) $(command -v make) $(command -v python3 || :)"
  # Write no stamp if install_rust overrode the toolchain: the next run must override it again.
  if [ "${RUSTUP_TOOLCHAIN:-}" = "$given_toolchain" ]; then
    printf '%s\n' "$state ${RUSTUP_TOOLCHAIN:-}" >"$stamp.$$" && mv "$stamp.$$" "$stamp"
  fi
}
given_toolchain=${RUSTUP_TOOLCHAIN:-}

# Prints the prefix of the names of a gcc and a g++ whose programs need only glibc 2.28. Fails if it cannot install them.
portable_compiler() (
  platform=linux-$(uname -m | sed s/x86_64/64/)
  prefix=$(conda_prefix "gxx_impl_$platform" 16 "sysroot_$platform=2.28") || exit 1
  # Packaged programs must not search the build cache for libraries.
  sed -i 's/%{!static:-rpath [^}]*}//' "$prefix"/lib/gcc/*/*/specs
  printf '%s\n' "$prefix/bin/$(uname -m)-conda-linux-gnu-"
)

# Makes cargo use that compiler for the profile $profile, unless the programs of that profile stay on this machine.
prefer_portable_compiler() {
  case $profile in dev | tune) return 0 ;; esac
  if compiler=$(portable_compiler); then
    export CC="${compiler}gcc" CXX="${compiler}g++"
    export "CARGO_TARGET_$(uname -m | LC_ALL=C tr '[:lower:]' '[:upper:]')_UNKNOWN_LINUX_GNU_LINKER=$CC"
  else
    say "the programs will need this machine's glibc; put micromamba on PATH to build for glibc 2.28"
  fi
}

# --- RocksDB ----------------------------------------------------------------------------------------------------------

locked_version() { sed -n "/^name = \"$1\"\$/{n;s/^version = \"\\(.*\\)\"/\\1/p;}" Cargo.lock; }

crate_source() {
  for dir in "$cargo_home"/registry/src/*/"$1-$(locked_version "$1")"; do
    [ -d "$dir" ] && printf '%s\n' "$dir" && return 0
  done
  return 1
}

# Builds the static library from the crate's sources, unless it exists. Sets $static to its directory.
build_rocksdb() {
  compiler=$(portable_compiler || :)
  static=$cache/rocksdb-$rocksdb_version-$("${compiler}g++" -dumpfullversion)${compiler:+-portable}
  if [ ! -f "$static/librocksdb.a" ]; then
    case $static$source in *" "*) die "make cannot build RocksDB in a path with a space; set XDG_CACHE_HOME and CARGO_HOME to paths without one" ;; esac
    mkdir -p "$static"
    (
      # Object files and the library are renamed into place, so an interrupted build can resume.
      flock -n 9 || { say "waiting for another ./x to finish building RocksDB"; flock 9; }
      if [ ! -f "$static/librocksdb.a" ]; then
        say "building RocksDB $rocksdb_version once, into $static (about 10 minutes on two cores)"
        # The linker searches this directory first, so programs do not depend on the host's C++ runtime.
        [ -z "$compiler" ] || cp "$("${compiler}g++" -print-file-name=libstdc++.a)" "$static"
        make -s -j"$(nproc)" -f tools/rocksdb.mk CXX="${compiler}g++" SRC="$source" OUT="$static" \
          LZ4="$(crate_source lz4-sys)/liblz4/lib" ZSTD="$(crate_source zstd-sys)/zstd/lib" </dev/null >&2 2>"$static/build.log" ||
          { tail -n 30 "$static/build.log" >&2; die "the RocksDB build failed; the full error output is in $static/build.log"; }
        rm -rf "$static/obj"
      fi
    ) 9>"$cache/rocksdb.lock" || exit 1
  fi
}

# Installs conda-forge's shared RocksDB, and prints the directory to link against. Fails if it cannot run here.
#
# That directory holds a stub with the same C functions, whose soname is the absolute path of the real library. Binaries
# therefore find the library, and its newer C++ runtime, without an rpath or LD_LIBRARY_PATH.
prebuilt_rocksdb() (
  prefix=$(conda_prefix rocksdb "$rocksdb_version") || exit 1
  library=$prefix/lib/librocksdb.so stub=$prefix/link
  exec 9>"$cache/conda.lock"
  flock 9
  # The probe also fails after the cache has been moved.
  if ! "$stub/probe" 2>/dev/null; then
    mkdir -p "$stub"
    nm -D --defined-only "$library" | awk '$3 ~ /^rocksdb_/ { print "void " $3 "(void) {}" }' |
      gcc -shared -x c - -Xlinker -soname -Xlinker "$library" -o "$stub/librocksdb.so" || exit 1
    echo 'void *rocksdb_options_create(void); int main(void) { return !rocksdb_options_create(); }' |
      gcc -x c - -L"$stub" -lrocksdb -o "$stub/probe" && "$stub/probe" || exit 1
  fi
  printf '%s\n' "$stub"
)

# Exports the RocksDB to link. $1 is `static` for binaries that are installed or measured. With `any`, conda-forge's
# library is preferred even if the static one exists, because switching recompiles every crate above RocksDB.
prepare_rocksdb() {
  if ! crate_source librocksdb-sys >/dev/null || ! crate_source lz4-sys >/dev/null || ! crate_source zstd-sys >/dev/null; then
    say "downloading dependencies"
    cargo fetch --locked </dev/null || die "cargo could not download the dependencies; check access to the crate registry"
  fi
  source=$(crate_source librocksdb-sys) || die "the crate librocksdb-sys is not under $cargo_home/registry/src; check CARGO_HOME"
  rocksdb_version=$(locked_version librocksdb-sys | cut -d+ -f2)
  export ROCKSDB_INCLUDE_DIR="$source/rocksdb/include"
  if [ "$1" = any ]; then
    if ROCKSDB_LIB_DIR=$(prebuilt_rocksdb); then
      export ROCKSDB_LIB_DIR
      unset ROCKSDB_STATIC
      return 0
    fi
    ls "$cache/rocksdb-$rocksdb_version"-*/librocksdb.a >/dev/null 2>&1 ||
      say "conda-forge's RocksDB could not be installed or loaded (installing it needs micromamba, mamba or conda on PATH)"
  fi
  build_rocksdb
  export ROCKSDB_LIB_DIR="$static" ROCKSDB_STATIC=1
}

# --- Python: the official clients, moto, boto3 ------------------------------------------------------------------------

python_version=$(cat .python-version)

# Prints the path of the Python in .python-version. Installs it from conda-forge unless it is on PATH.
project_python() {
  "python$python_version" -c 'import ensurepip, sys; print(sys.executable)' 2>/dev/null && return 0
  prefix=$(conda_prefix python "$python_version") || die "Python $python_version with venv is needed; put it or micromamba on PATH"
  printf '%s\n' "$prefix/bin/python"
}

# Installs the virtual environment $1 on first use, and prints its path. Further arguments are for `pip install`.
# The variable $interpreter overrides the project's Python.
python_environment() (
  venv=$cache/$1
  shift
  if [ ! -f "$venv/complete" ]; then
    interpreter=${interpreter:-$(project_python)} || exit
    mkdir -p "$cache"
    exec 9>"$venv.lock"
    flock 9
  fi
  # Another process may have installed it while this one waited for the lock.
  if [ ! -f "$venv/complete" ]; then
    say "installing Python packages into $venv"
    "$interpreter" -m venv --clear "$venv" >&2 || exit
    "$venv/bin/python" -I -m pip install --quiet --disable-pip-version-check --no-input --no-compile "$@" </dev/null >&2 ||
      die "pip install $* failed; see the error above"
    touch "$venv/complete"
  fi
  printf '%s\n' "$venv"
)

prepare_python() {
  pins=tests/python/requirements.txt
  [ -f "$pins" ] || return 0
  venv=$(python_environment "python-$python_version-$(cksum <"$pins" | cut -d' ' -f1)" -r "$pins")
  export GOOSEFS_PYTHON="$venv/bin/python"
}

# --- Programs from conda-forge ----------------------------------------------------------------------------------------

# Prints the prefix of version $2 of the conda-forge package $1, which it installs on first use. Fails if it cannot.
# Further arguments name packages to install with it.
conda_prefix() (
  name=$1 version=$2 prefix=$cache/$1-$2
  shift 2
  if [ ! -f "$prefix/complete" ] && installer=$(command -v micromamba || command -v mamba || command -v conda); then
    (
      flock 9
      [ ! -f "$prefix/complete" ] || exit 0
      say "installing $name $version into $prefix"
      rm -rf "$prefix"
      "$installer" create --yes --quiet --prefix "$prefix" --override-channels --channel conda-forge "$name=$version" "$@" \
        </dev/null >&2 && touch "$prefix/complete"
    ) 9>"$cache/conda.lock" || say "$installer could not install $name $version"
  fi
  [ -f "$prefix/complete" ] && printf '%s\n' "$prefix"
)

# Prints the path of the program $1 from version $3 of the conda-forge package $2. Falls back to a program of that name on
# PATH, and fails if there is none.
conda_program() (
  if prefix=$(conda_prefix "$2" "$3"); then printf '%s\n' "$prefix/bin/$1"; else command -v "$1"; fi
)

# Prints the path of version $2 of the program $1. Builds it from its crate if conda-forge and PATH cannot provide it.
cargo_tool() (
  conda_program "$1" "$1" "$2" && exit
  root=$cache/$1-$2-source
  exec 9>"$root.lock"
  flock 9
  if [ ! -x "$root/bin/$1" ]; then
    say "building $1 $2 once, into $root (takes several minutes; with micromamba on PATH it is downloaded)"
    env -u RUSTC_WORKSPACE_WRAPPER cargo install --quiet --locked --debug --root "$root" --target-dir "$root/target" "$1@$2" </dev/null ||
      die "cargo install $1@$2 failed; put $1 or micromamba on PATH"
    rm -rf "$root/target"
  fi
  printf '%s\n' "$root/bin/$1"
)

prepare_nextest() {
  GOOSEFS_TEST_NEXTEST=$(cargo_tool cargo-nextest 0.9.132)
  export GOOSEFS_TEST_NEXTEST
}

cargo_deny() { cargo_tool cargo-deny 0.19.0; }

# --- Prerequisites of single tests ------------------------------------------------------------------------------------

. tools/prerequisites.sh

# Installs or builds the prerequisite $1, and prints its path.
prepare() {
  mkdir -p "$cache"
  case $1 in
    wheel) BUILD_PROFILE=dev nice ./x wheel ;;
    static-rocksdb)
      prepare_machine build
      prepare_rocksdb static
      printf '%s\n' "$static"
      ;;
    static-binary | previous-release | sixth-release | fifth-release | fourth-release | third-release | second-release | first-release)
      prepare_machine build
      prepare_rocksdb any
      if [ "$1" = static-binary ]; then
        build_rocksdb
        set -- "$1" "$static"
      fi
      build_xtask
      # The build must not starve the tests that run meanwhile.
      exec nice "$CARGO_TARGET_DIR/debug/xtask" prepare "$@" </dev/null
      ;;
    *)
      prepare_tool "$1" "wheel," \
        "static-rocksdb, static-binary, previous-release, sixth-release, fifth-release, fourth-release," \
        "third-release, second-release or first-release"
      ;;
  esac
}

# --- The manual's site ------------------------------------------------------------------------------------------------

# Installs MkDocs, and prints the Python that has it.
mkdocs_python() (
  pins=tests/python/requirements/mkdocs.txt
  venv=$(python_environment "mkdocs-$python_version-$(cksum <"$pins" | cut -d' ' -f1)" -r "$pins") || exit
  printf '%s\n' "$venv/bin/python"
)

build_site() {
  out=$cache/site port=8000 serve=''
  while [ $# -gt 0 ]; do
    case $1 in
      --serve) serve=yes ;;
      --out) out=${2:?--out needs a directory}; shift ;;
      --port) port=${2:?--port needs a number} serve=yes; shift ;;
      -h | --help) usage; return ;;
      *) die "docs does not take '$1'; see ./x help" ;;
    esac
    shift
  done
  out=$(realpath -m -- "$out")
  case $out/ in "$(pwd -P)"/*) die "$out is in the checkout; choose a directory outside it" ;; esac
  # MkDocs empties the directory, but keeps hidden files.
  if [ ! -f "$out/.goosefs-site" ] && [ -n "$(ls -A "$out" 2>/dev/null)" ]; then
    die "$out is not empty, and the site would replace its files; choose another directory"
  fi
  python=$(mkdocs_python)
  mkdir -p "$out"
  touch "$out/.goosefs-site"
  # The variable hides the theme's notice about its successor.
  NO_MKDOCS_2_WARNING=1 "$python" -B -m mkdocs build --site-dir "$out" </dev/null >&2 ||
    die "the site could not be built; see the messages above"
  printf '%s\n' "$out/index.html"
  [ -z "$serve" ] || exec "$python" -u -m http.server --bind 127.0.0.1 --directory "$out" "$port"
}

# --- Commands ---------------------------------------------------------------------------------------------------------

# Enables the features of the workspace's test build, so that nothing is compiled twice. These packages have no examples:
# the flag only enables the features of their dev-dependencies.
test_features="-p goosefs -p bench --examples"

# Lets `perf` follow the call stacks of the profile `tune`. A cargo profile cannot hold compiler flags.
keep_frame_pointers() {
  case ${RUSTFLAGS:-} in
    *force-frame-pointers*) ;;
    *) export RUSTFLAGS="${RUSTFLAGS:+$RUSTFLAGS }-Cforce-frame-pointers=yes" ;;
  esac
}

# Builds the listed programs with the cargo profile $profile: goosefs, hadoop or python (their libraries), demo, bench or xtask.
# Exports GOOSEFS_BIN, GOOSEFS_JNI_LIB and GOOSEFS_PYTHON_LIB, and does not build a program that its variable already names.
build_programs() {
  output=$CARGO_TARGET_DIR/$profile
  [ "$profile" != dev ] || output=$CARGO_TARGET_DIR/debug
  # Selecting the same packages enables the same features, so bench, package and jar share one build and one binary.
  packages="-p goosefs -p hadoop -p bench" rocksdb=static targets='' libraries=''
  if [ "$command" = demo ] || [ "$profile" = tune ]; then rocksdb=any; fi
  [ "$profile" != tune ] || keep_frame_pointers
  case $* in "goosefs demo" | demo) packages="-p goosefs" ;; esac
  [ "$command $profile" != "demo dev" ] || packages="$packages $test_features"
  for program; do
    case $program in
      goosefs)
        if [ -z "${GOOSEFS_BIN:-}" ]; then
          prepare_rocksdb $rocksdb
          targets="$targets --bin goosefs"
        fi
        export GOOSEFS_BIN="${GOOSEFS_BIN:-$output/goosefs}"
        ;;
      hadoop)
        (install_packages java)
        [ -n "${GOOSEFS_JNI_LIB:-}" ] || libraries=--lib
        export GOOSEFS_JNI_LIB="${GOOSEFS_JNI_LIB:-$output/libgoosefs_hadoop.so}"
        ;;
      python)
        [ -n "${GOOSEFS_PYTHON_LIB:-}" ] || packages="$packages -p python" libraries=--lib
        export GOOSEFS_PYTHON_LIB="${GOOSEFS_PYTHON_LIB:-$output/libgoosefs_io.so}"
        ;;
      *) targets="$targets -p $program --bin $program" ;;
    esac
  done
  [ -n "$targets$libraries" ] || return 0
  [ "$command" = demo ] || prefer_portable_compiler
  say "building with the $profile profile"
  # shellcheck disable=SC2086 # word splitting is intended
  cargo build --profile "$profile" --locked $packages $targets $libraries </dev/null
}

# Builds the wheel with the cargo profile $profile, and prints its path. maturin configures PyO3 in its own way, so it gets
# a separate target directory, where it cannot replace the library of running tests.
build_wheel() {
  tools=$(wheel_tools)
  out=$CARGO_TARGET_DIR/wheel/wheels-$profile
  prefer_portable_compiler
  exec 9>"$cache/wheel.lock"
  flock 9
  rm -rf "$out"
  "$tools/maturin" build --profile "$profile" --target-dir "$CARGO_TARGET_DIR/wheel" --out "$out/plain" </dev/null >&2
  # maturin takes licence files only from the checkout, so the generated one is added afterwards.
  "$tools/wheel" unpack --dest "$out/plain/tree" "$out"/plain/*.whl >&2
  metadata=$(realpath "$out"/plain/tree/*/*.dist-info)
  mkdir -p "$metadata/licenses"
  ./x notices python >"$metadata/licenses/THIRD-PARTY-NOTICES"
  sed -i '/^Version: /a License-File: THIRD-PARTY-NOTICES' "$metadata/METADATA"
  "$tools/wheel" pack --dest-dir "$out" "${metadata%/*}" >&2
  rm -r "$out/plain"
  realpath "$out"/*.whl
}

exec_bench() { exec env PYTHONPATH="$PWD/tests/python" "$GOOSEFS_PYTHON" -m bench "$@"; }

build_xtask() {
  # shellcheck disable=SC2086 # word splitting is intended
  set -- $test_features -p xtask --bin xtask --locked
  cargo build "$@" </dev/null && return 0
  # An incremental cache left by another checkout can crash the compiler. Repeat the build to capture the error.
  case $(cargo build "$@" </dev/null 2>&1 || :) in
    *"internal compiler error"*) ;;
    *) return 1 ;;
  esac
  say "the compiler crashed; retrying without the incremental build cache"
  rm -rf "$CARGO_TARGET_DIR/debug/incremental"
  cargo build "$@" </dev/null
}

# Installs the tools for the test command's arguments, and exports their paths.
prepare_test_tools() {
  if [ "$*" != --quick ]; then
    prepare_java
    prepare_shellcheck
  fi
  prepare_python
  if [ "$command" != lint ]; then
    # Without FUSE, its tests are reported as skipped.
    (install_packages fuse) || :
    prepare_nextest
    prepare_minio
  fi
}

shard_names() { sed -n 's/^\[\(.*\)\]$/\1/p' tests/shards.toml | LC_ALL=C sort; }

# Answers --list-shards and rejects an unknown shard before anything is installed or built.
handle_shard_flags() {
  while [ $# -gt 0 ]; do
    case $1 in
      --list-shards) shard_names; exit 0 ;;
      --shard | --shard=*)
        if [ "$1" = --shard ]; then shard=${2:-}; else shard=${1#*=}; fi
        shard_names | grep -qxF -e "$shard" || die "there is no shard named '$shard'; choose from: $(shard_names | xargs)"
        ;;
    esac
    shift
  done
}

command=${1:-help}
[ $# -eq 0 ] || shift
case $command in
  demo)
    profile=${BUILD_PROFILE:-dev}
    prepare_machine build
    case " $* " in
      *" --help "* | *" -h "*) build_programs demo ;;
      *" --spark "*)
        prepare_machine test
        prepare_python
        prepare_minio
        build_programs goosefs hadoop demo bench
        ;;
      *) build_programs goosefs demo ;;
    esac
    exec "$output/demo" "$@"
    ;;
  bench)
    case " $* " in
      *" --quick "*) profile=${BUILD_PROFILE:-tune} ;;
      *) profile=${BUILD_PROFILE:-dist} ;;
    esac
    prepare_machine test
    prepare_python
    case " $* " in *" --help "* | *" -h "*) exec_bench --help ;; esac
    # This also rejects bad arguments before anything is built.
    needs=$(exec_bench "$@" --needs)
    prepare_minio
    export_tool rclone
    (install_packages fuse && install_packages fio) || :
    # The part `scale` builds an example of the master, and --against builds a commit, even if GOOSEFS_BIN is set.
    if [ "$profile" = tune ]; then prepare_rocksdb any; else prepare_rocksdb static; fi
    for need in $needs; do
      case $need in
        dlio) prepare_dlio ;;
        peers) prepare_peers ;;
        perf) install_packages perf ;;
        python) build_programs python ;;
        s3fs) ./x prepare s3fs >/dev/null || : ;;
        kubernetes)
          GOOSEFS_TEST_RIG=$(./x prepare kubernetes || :)
          export GOOSEFS_TEST_RIG
          ;;
      esac
    done
    case $needs in
      *hadoop*) build_programs goosefs hadoop bench ;;
      *) build_programs goosefs bench ;;
    esac
    export GOOSEFS_BENCH_TOOL="$output/bench"
    exec_bench "$@"
    ;;
  package)
    profile=${BUILD_PROFILE:-dist}
    prepare_machine package
    case " $* " in
      *" --help "* | *" -h "*) build_programs xtask ;;
      *)
        build_programs goosefs hadoop xtask
        GOOSEFS_WHEEL=${GOOSEFS_WHEEL:-$(./x wheel)}
        export GOOSEFS_WHEEL
        ;;
    esac
    exec "$output/xtask" package "$@"
    ;;
  image)
    profile=${BUILD_PROFILE:-dist}
    case " $* " in
      *" --help "* | *" -h "*) ;;
      *)
        [ -n "${GOOSEFS_BIN:-}" ] || prepare_machine build
        install_packages image
        build_programs goosefs
        ;;
    esac
    exec packaging/image/build "$@"
    ;;
  jar)
    [ $# -eq 0 ] || die "jar takes no arguments; see ./x help"
    profile=${BUILD_PROFILE:-dist}
    prepare_machine build
    build_programs hadoop
    notices=$(mktemp)
    trap 'rm -f "$notices"' EXIT
    ./x notices hadoop >"$notices"
    jar=$(hadoop/build jar "$GOOSEFS_JNI_LIB" "$notices")
    install -D -m 644 "$jar" "$CARGO_TARGET_DIR/goosefs-hadoop.jar"
    realpath "$CARGO_TARGET_DIR/goosefs-hadoop.jar"
    ;;
  wheel)
    [ $# -eq 0 ] || die "wheel takes no arguments; see ./x help"
    profile=${BUILD_PROFILE:-dist}
    prepare_machine wheel
    build_wheel
    ;;
  notices)
    case $* in goosefs | hadoop | python) ;; *) die "notices takes one of goosefs, hadoop and python" ;; esac
    prepare_machine notices
    deny=$(cargo_deny)
    exec python3 packaging/notices.py "$deny" "$1"
    ;;
  deny)
    prepare_machine build
    deny=$(cargo_deny)
    exec "$deny" --locked "$@"
    ;;
  docs)
    build_site "$@"
    ;;
  prepare)
    prepare "$*"
    ;;
  test | nightly | lint)
    [ "$command" != test ] || handle_shard_flags "$@"
    prepare_machine test
    prepare_rocksdb any
    # The installers often wait, so the compiler runs beside them. Unlike a background job, a pipeline ends on Ctrl-C.
    prepare_test_tools "$@" >&2 | build_xtask
    # This finds the tools installed, and exports their paths in this shell.
    prepare_test_tools "$@"
    exec "$CARGO_TARGET_DIR/debug/xtask" "$command" "$@" </dev/null
    ;;
  cargo)
    prepare_machine build
    prepare_rocksdb any
    case " $* " in *" --profile"[\ =]"tune "*) keep_frame_pointers ;; esac
    exec cargo "$@"
    ;;
  clean)
    [ $# -eq 0 ] || die "clean takes no arguments; see ./x help"
    rm -rf "$cache" "$CARGO_TARGET_DIR" target
    ;;
  help | -h | --help)
    usage
    ;;
  *)
    usage >&2
    exit 2
    ;;
esac
