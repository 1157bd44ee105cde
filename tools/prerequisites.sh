# shellcheck shell=sh
# The third-party tools of tests, lints and benchmarks. `./x` sources this file, and provides the functions that it calls.
set -eu
: "${cache:?}"

# --- Programs from conda-forge ----------------------------------------------------------------------------------------

# The columns are the tool's name, its program, its package and its version.
conda_tools='
actionlint  actionlint    actionlint       1.7.12
helm        helm          kubernetes-helm  4.2.0
java11      java          openjdk          11
minio       minio         minio-server     2025.01.20
rclone      rclone        rclone           1.73.3
redis       redis-server  redis-server     8.8.0
s5cmd       s5cmd         s5cmd            2.3.0
seaweedfs   weed          seaweedfs        4.18
shellcheck  shellcheck    shellcheck       0.11.0
'

tool_variable() { echo "GOOSEFS_TEST_$1" | LC_ALL=C tr '[:lower:]' '[:upper:]'; }

# Prints the path of the tool $1, which it installs unless GOOSEFS_TEST_NAME names a program. Fails if it cannot.
conda_tool() {
  printenv "$(tool_variable "$1")" | grep . && return 0
  # shellcheck disable=SC2046 # word splitting is intended
  conda_program $(echo "$conda_tools" | sed -n "s/^$1 //p")
}

# Exports GOOSEFS_TEST_NAME for the tool $1. It is empty if the tool is unavailable, and its tests are then skipped.
export_tool() { export "$(tool_variable "$1")=$(conda_tool "$1" || :)"; }

prepare_minio() {
  export_tool minio
  [ -n "$GOOSEFS_TEST_MINIO" ] || say "MinIO is not available; put micromamba or minio on PATH"
}

# Puts conda-forge's JDK on PATH if the machine's is older than the tests need.
prepare_java() {
  version=25
  install_packages java
  [ "$(javac -version 2>&1 | sed -n 's/^javac \([0-9]*\).*/\1/p')" -lt $version ] || return 0
  prefix=$(conda_prefix openjdk $version) || die "the tests need JDK $version; put it or micromamba on PATH"
  export JAVA_HOME="$prefix/lib/jvm" PATH="$prefix/lib/jvm/bin:$PATH"
}

prepare_shellcheck() {
  conda_tool shellcheck >/dev/null || install_packages shellcheck
  export_tool shellcheck
}

# --- Programs from PyPI -----------------------------------------------------------------------------------------------

# Installs the programs that build wheels, and prints their directory.
wheel_tools() (
  # Any Python can build the wheel, so the image's builder needs no conda-forge.
  # shellcheck disable=SC2034 # python_environment reads it
  interpreter=python3
  set -- auditwheel==6.8.2 maturin==1.17.3 patchelf==0.19.3.0 wheel==0.48.0
  venv=$(python_environment "wheel-tools-$(echo "$@" | cksum | cut -d' ' -f1)" "$@") || exit
  printf '%s\n' "$venv/bin"
)

# --- Prerequisites of single tests ------------------------------------------------------------------------------------

# Exits with EX_UNAVAILABLE, which makes the calling test skip. Any other failure makes it fail.
unavailable() { say "$*"; exit 69; }

# Exits unless this machine can install the program $1 with apt.
require_apt() {
  if [ "$(id -u)" != 0 ] || ! command -v apt-get >/dev/null; then unavailable "installing $1 needs root and Debian"; fi
}

# Waits for other tests that use apt, and holds the lock until this shell exits.
lock_apt() {
  exec 8>"$cache/apt.lock"
  flock 8
}

# Installs Azurite from npm, and prints a directory that holds `azurite-blob` and the `node` to run it with.
install_azurite() (
  version=3.38.0
  root=$cache/azurite-$version
  node=$(conda_prefix nodejs 26) || unavailable "Azurite needs Node.js 26; put micromamba on PATH"
  exec 9>"$cache/azurite.lock"
  flock 9
  if [ ! -x "$root/node_modules/.bin/node" ]; then
    say "installing Azurite $version into $root"
    rm -rf "$root"
    PATH=$node/bin:$PATH npm install --prefix "$root" --loglevel error --ignore-scripts --no-audit --no-fund \
      --no-update-notifier "azurite@$version" </dev/null >&2
    ln -s "$node/bin/node" "$root/node_modules/.bin/node"
  fi
  printf '%s\n' "$root/node_modules/.bin"
)

# Unpacks the Debian packages that the function $2 downloads into $cache/$1. Installing them would add users and services.
unpack_packages() (
  exec </dev/null >&2
  lock_apt
  root=$cache/$1
  [ ! -f "$root/complete" ] || exit 0
  say "unpacking $1 into $root"
  rm -rf "$root"
  mkdir -p "$root"
  cd "$root"
  "$2" || { apt-get update -qq; "$2"; }
  for package in *.deb; do dpkg-deb -x "$package" .; done
  rm ./*.deb
  touch complete
)

# conda-forge has no promtool.
download_prometheus() {
  apt-get download -qq prometheus || return
  # It is a package of its own from Debian 13 on.
  apt-get download -qq promtool 2>/dev/null || :
}

# Includes the libraries that this machine lacks.
download_ceph() {
  set -- ceph-base ceph-common ceph-mon ceph-osd radosgw
  # shellcheck disable=SC2046 # word splitting is intended
  apt-get download -qq "$@" \
    $(apt-get install --simulate --no-install-recommends "$@" | awk '$1 == "Inst" && $2 ~ /^lib/ && $3 !~ /^\[/ { print $2 }')
}

download_user_mode_linux() { apt-get download -qq user-mode-linux; }

# Installs the tool $1, and prints its path. Further arguments list the caller's own prerequisites, for the error message.
prepare_tool() {
  case $1 in
    azurite) install_azurite ;;
    chromium | fio | s3fs)
      command -v "$1" >/dev/null || require_apt "$1"
      lock_apt
      install_packages "$1"
      command -v "$1"
      ;;
    wheel-tools) wheel_tools ;;
    duckdb)
      # The package on PyPI downloads its S3 support at run time.
      prefix=$(conda_prefix duckdb-extension-httpfs 1.5.1 python-duckdb=1.5.1 python=3.12) ||
        unavailable "installing DuckDB needs micromamba on PATH"
      printf '%s\n' "$prefix/bin/python"
      ;;
    actionlint | helm | rclone | s5cmd | seaweedfs)
      command -v "$(conda_tool "$1")" || unavailable "$1 is not installed; put micromamba on PATH, or set $(tool_variable "$1")"
      ;;
    prometheus | promtool)
      if command -v apt-get >/dev/null; then unpack_packages prometheus download_prometheus; fi
      command -v "$cache/prometheus/usr/bin/$1" || command -v "$1" || unavailable "$1 is not on PATH"
      ;;
    ceph)
      command -v apt-get >/dev/null || unavailable "unpacking Ceph needs Debian"
      unpack_packages ceph download_ceph
      printf '%s\n' "$cache/ceph"
      ;;
    user-mode-linux)
      [ "$(uname -m)" = x86_64 ] || unavailable "User-Mode Linux runs only on x86"
      grep -qsx ID=debian /etc/os-release || unavailable "unpacking User-Mode Linux needs Debian"
      unpack_packages user-mode-linux download_user_mode_linux
      printf '%s\n' "$cache/user-mode-linux"
      ;;
    kubernetes)
      command -v micromamba >/dev/null || unavailable "installing Kubernetes needs micromamba on PATH"
      require_apt Kubernetes
      lock_apt
      install_packages image
      export RIG_DIR="${GOOSEFS_TEST_RIG:-$cache/kubernetes}"
      flock "$cache/conda.lock" tests/python/kubernetes/rig.sh install </dev/null >&2
      printf '%s\n' "$RIG_DIR"
      ;;
    csi-provisioner | csi-sanity)
      command -v go >/dev/null || unavailable "building $1 needs Go on PATH"
      prepare_machine test
      prepare_python
      PYTHONPATH=tests/python "$GOOSEFS_PYTHON" -m kubernetes.csi_tools "$1" </dev/null
      ;;
    *)
      unknown=$1
      shift
      die "there is no prerequisite named '$unknown'; choose azurite, chromium, duckdb, fio, helm, kubernetes, prometheus, promtool," \
        "actionlint, wheel-tools, rclone, s3fs, s5cmd, ceph, seaweedfs, user-mode-linux, csi-provisioner, csi-sanity," "$@"
      ;;
  esac
}

# --- The peers of `./x bench --only peers` ----------------------------------------------------------------------------

# Builds JuiceFS from its Go module, with only the S3 store and the BadgerDB and Redis metadata engines.
prepare_juicefs() {
  version=1.4.1
  prefix=$cache/juicefs-$version
  if [ ! -x "$prefix/juicefs" ] && go=$(command -v go); then
    (
      flock 9
      [ ! -x "$prefix/juicefs" ] || exit 0
      say "building JuiceFS $version once, into $prefix (takes several minutes)"
      export GOPATH="$prefix/go" GOCACHE="$prefix/go/cache" GOFLAGS=-modcacherw CGO_ENABLED=1 CC=gcc
      module=github.com/juicedata/juicefs@v$version
      tags=nogateway,nowebdav,nocos,nobos,nohdfs,noibmcos,noobs,nooss,noqingstor,nosftp,noswift,noazure,nogs,noufile
      tags=$tags,nob2,nonfs,nodragonfly,nosqlite,nomysql,nopg,notikv,noetcd,nocifs,nostorj,noqiniu,notos,noks3
      # `go install` refuses a module that has replace directives.
      "$go" mod download "$module" && "$go" build -C "$GOPATH/pkg/mod/$module" -tags "$tags" -o "$GOPATH/juicefs" . &&
        mv "$GOPATH/juicefs" "$prefix/juicefs" && rm -rf "$GOPATH"
    ) 9>"$cache/juicefs.lock" </dev/null >&2 || say "JuiceFS could not be built; it needs Go 1.27 and the Go module proxy"
  fi
  [ ! -x "$prefix/juicefs" ] || export GOOSEFS_TEST_JUICEFS="$prefix/juicefs"
}

# Each peer is optional: the benchmark shows a missing one as not run. It downloads Alluxio through hadoop/build.
prepare_peers() {
  case ${GOOSEFS_BENCH_SYSTEMS:-juicefs} in *[Jj]uice*)
    [ -n "${GOOSEFS_TEST_JUICEFS:-}" ] || prepare_juicefs
    export_tool redis
    ;;
  esac
  # Alluxio 2.9 supports Java 8 and 11.
  export_tool java11
}

# Optional too. Leaves out the dependencies that DLIO declares, because they include CUDA.
prepare_dlio() {
  version=2.0.0 pins=tests/python/requirements/dlio.txt
  venv=$cache/dlio-$version-$(cksum <"$pins" | cut -d' ' -f1)
  (
    flock 9
    [ ! -f "$venv/complete" ] || exit 0
    # pydftracer has no wheel for a later Python.
    base=$(conda_prefix pytorch-cpu 2.13.0 python=3.12 pip mpi4py=4.1 mpich) || exit 1
    say "installing DLIO $version into $venv"
    pip_install() { "$venv/bin/python" -m pip install --quiet --disable-pip-version-check --no-input --no-compile "$@"; }
    "$base/bin/python" -m venv --clear --system-site-packages --without-pip "$venv" && pip_install -r "$pins" &&
      pip_install --no-deps "dlio-benchmark==$version" && touch "$venv/complete"
  ) 9>"$cache/dlio.lock" </dev/null >&2 || say "DLIO could not be installed; it needs micromamba, mamba or conda on PATH"
  [ ! -f "$venv/complete" ] || export GOOSEFS_TEST_DLIO_PYTHON="$venv/bin/python"
}
