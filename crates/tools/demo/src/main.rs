//! `./x demo`: compares direct, cold and warm reads from an object store, without configuration.
//!
//! An in-process S3 server behind a proxy with a stated latency and bandwidth simulates a remote bucket. GooseFS runs
//! as a real `goosefs local` process. Every byte read is verified against its source.

mod cluster;

use anyhow::{Context, Result, bail, ensure};
use clap::Parser;
use client::NewNamespace;
use cluster::Cluster;
use comfy_table::{CellAlignment, Table, presets};
use futures::{StreamExt, TryStreamExt, stream};
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use std::io::IsTerminal;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::sync::Arc;
use std::time::{Duration, Instant};
use testkit::proxy::{FaultProxy, Protocol, Stats};
use testkit::s3::{Options, S3Server};
use tokio::signal::unix::{SignalKind, signal};
use types::{GfsPath, Secret};

/// The same allocator as in `goosefs`, because read rates depend on how buffers are allocated.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The bucket, and the name of the namespace over it.
const BUCKET: &str = "demo";
/// The maximum size of the data set.
const DATA_BYTES: u64 = 200 << 20;
/// The default data set takes this much of the binary, whose size depends on the profile.
const BINARY_BYTES: u64 = 100 << 20;
/// The number of files that each pass reads concurrently.
const READERS: usize = 8;

/// Compare direct reads from an object store with cold and warm reads through GooseFS
#[derive(Parser, Debug)]
#[command(bin_name = "./x demo")]
struct Demo {
    /// Directory to use as the data set (default: source archives of the cargo registry and the built binary)
    #[arg(long, env = "DATA")]
    data: Option<PathBuf>,
    /// Latency of each store request, in milliseconds
    #[arg(long, default_value_t = 20)]
    latency_ms: u64,
    /// Total bandwidth of the store, in MB/s
    #[arg(long, default_value_t = 100)]
    bandwidth_mbs: u64,
    /// Run TPC-H queries in Spark instead: direct, cold and warm
    #[arg(long, conflicts_with_all = ["latency_ms", "bandwidth_mbs", "port"])]
    spark: bool,
    /// Exit after printing the results
    #[arg(long)]
    once: bool,
    /// Master RPC port; if given, free ports are chosen for the other listeners
    #[arg(long)]
    port: Option<u16>,
    /// The goosefs binary to run
    #[arg(long, env = "GOOSEFS_BIN")]
    binary: PathBuf,
}

/// One file of the data set.
struct Item {
    key: String,
    source: PathBuf,
    bytes: u64,
}

/// The time and the store traffic of one pass over the data set.
struct Pass {
    name: &'static str,
    took: Duration,
    bytes: u64,
    store: Stats,
}

fn main() -> ExitCode {
    let Err(error) = Demo::parse().run() else { return ExitCode::SUCCESS };
    eprintln!("{error:#}");
    ExitCode::FAILURE
}

impl Demo {
    fn run(self) -> Result<()> {
        if self.spark {
            // The Spark demo uses the benchmark harness, which `./x` builds only for this flag.
            let bench = std::env::current_exe()?.with_file_name("bench");
            let error = Command::new(&bench).arg("spark-demo").arg(&self.binary).exec();
            return Err(error).with_context(|| format!("start {}", bench.display()));
        }
        let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
        runtime.block_on(async {
            // Install the handlers before anything is created. A signal drops `show`, which stops the server and
            // removes its directory.
            let mut interrupt = signal(SignalKind::interrupt())?;
            let mut terminate = signal(SignalKind::terminate())?;
            let mut hangup = signal(SignalKind::hangup())?;
            tokio::select! {
                biased;
                _ = interrupt.recv() => Ok(()),
                _ = terminate.recv() => Ok(()),
                _ = hangup.recv() => Ok(()),
                result = self.show() => result,
            }
        })
    }

    async fn show(self) -> Result<()> {
        let dir = tempfile::Builder::new().prefix("goosefs-demo-").tempdir().context("create a temporary directory")?;
        let items = self.choose_data()?;
        let total: u64 = items.iter().map(|item| item.bytes).sum();
        ensure!(!items.is_empty(), "the data set is empty; pass DATA=directory");
        println!("Data: {} files, {:.1} MB.", items.len(), mb(total));

        let server = S3Server::start(&dir.path().join("s3"), Options::default()).context("start the object store")?;
        server.create_bucket(BUCKET)?;
        upload(&server, &items)?;
        let proxy = FaultProxy::start(server.addr(), Protocol::Http1).context("start the proxy")?;
        proxy.set_latency(Duration::from_millis(self.latency_ms));
        proxy.set_bandwidth(Some(self.bandwidth_mbs * 1_000_000));
        println!(
            "Store: S3 at {}, {} ms per request, {} MB/s in total (simulates a remote bucket).",
            proxy.endpoint(),
            self.latency_ms,
            self.bandwidth_mbs
        );

        let cluster = Cluster::start(&self.binary, &dir.path().join("goosefs"), self.port)?;
        let passes = self.passes(&cluster, &server, &proxy, &items).await?;
        println!("\n{}", table(&passes));
        println!("Every byte was compared with its source.");
        if cfg!(debug_assertions) {
            println!(
                "This build is shared with the tests and mostly unoptimised; `BUILD_PROFILE=demo ./x demo` reads faster."
            );
        }
        if self.once {
            return Ok(());
        }
        let (login, _) = cluster.client().await?.web_login().await.context("request a login link")?;
        self.suggest_commands(&cluster, &proxy, &items[0], &login);
        std::future::pending().await
    }

    /// Selects up to [`DATA_BYTES`] of files from `--data`, or else the binary and the cargo registry's archives.
    fn choose_data(&self) -> Result<Vec<Item>> {
        let mut items = Vec::new();
        if let Some(data) = &self.data {
            ensure!(data.is_dir(), "DATA={} is not a directory", data.display());
            walk(data, data, &mut items)?;
        } else {
            let cargo = std::env::var_os("CARGO_HOME").map(PathBuf::from);
            let home = std::env::var_os("HOME").map(PathBuf::from);
            let cargo =
                cargo.or_else(|| home.map(|home| home.join(".cargo"))).context("neither CARGO_HOME nor HOME is set")?;
            let bytes = self.binary.metadata().with_context(|| format!("stat {}", self.binary.display()))?.len();
            items.push(Item { key: "bin/goosefs".into(), source: self.binary.clone(), bytes: bytes.min(BINARY_BYTES) });
            let archives = cargo.join("registry/cache");
            if archives.is_dir() {
                let mut found = Vec::new();
                walk(&archives, &archives, &mut found)?;
                for item in found {
                    // Drop the directory that names the registry.
                    let name = item.key.split_once('/').map_or(item.key.as_str(), |(_, name)| name).to_owned();
                    items.push(Item { key: format!("crates/{name}"), ..item });
                }
            }
        }
        let mut remaining_bytes = DATA_BYTES;
        items.retain(|item| {
            let keep = item.bytes <= remaining_bytes;
            remaining_bytes -= if keep { item.bytes } else { 0 };
            keep
        });
        Ok(items)
    }

    async fn passes(
        &self,
        cluster: &Cluster,
        server: &S3Server,
        proxy: &FaultProxy,
        items: &[Item],
    ) -> Result<Vec<Pass>> {
        let new = NewNamespace {
            name: BUCKET.to_owned(),
            ufs_uri: format!("s3://{BUCKET}"),
            read_only: false,
            shared: false,
            write_policy: None,
            read_policy: None,
            properties: S3Server::properties(proxy.endpoint()).map(|(key, value)| (key.to_owned(), value)).into(),
            secrets: server.secrets().map(|(key, value)| (key.to_owned(), Secret::new(value))).into(),
        };
        let (uri, store) = (new.ufs_uri.clone(), ufs::open(&new.ufs_uri, &new.properties, &new.secrets)?);
        let fs = cluster.client().await?;
        fs.create_namespace(new).await.context("create the namespace")?;
        println!("Namespace: /{BUCKET} over {uri}.\n");

        let direct = pass("straight from the store", proxy, items, |item| {
            let store = store.clone();
            async move {
                let key = ufs::Key::parse(&item.key)?;
                let body = store.read(&key, 0..item.bytes, None).await?.body;
                Ok(body.map_err(anyhow::Error::from).boxed())
            }
        })
        .await?;
        let mut passes = vec![direct];
        for name in ["GooseFS, cold", "GooseFS, warm"] {
            let read = pass(name, proxy, items, |item| {
                let fs = fs.clone();
                async move {
                    let path = GfsPath::parse(&format!("/{BUCKET}/{}", item.key))?;
                    let reader = fs.open(&path).await?;
                    let chunks = stream::try_unfold(reader, |mut reader| async move {
                        Ok(reader.next_chunk().await?.map(|chunk| (chunk, reader)))
                    });
                    Ok(chunks.boxed_local())
                }
            });
            passes.push(read.await?);
        }
        Ok(passes)
    }

    fn suggest_commands(&self, cluster: &Cluster, proxy: &FaultProxy, example: &Item, login: &str) {
        let binary = types::shell_word(&self.binary);
        let option = if cluster.rpc == 9200 {
            String::new()
        } else {
            format!(" -Dgoosefs.master.rpc.addresses=127.0.0.1:{}", cluster.rpc)
        };
        println!("\nGooseFS is running: master 127.0.0.1:{}, store {}", cluster.rpc, proxy.endpoint());
        println!("Web UI: http://127.0.0.1:{}/", cluster.web);
        println!("Log in within 10 minutes: {login}");
        println!("Try:");
        println!("  {binary} fs ls /{BUCKET}{option}");
        println!("  {binary} fs stat {}{option}", types::shell_word(format!("/{BUCKET}/{}", example.key)));
        println!("  {binary} fsadmin report{option}");
        println!("  {binary} fsadmin ui{option}");
        println!("Press Ctrl-C to stop the demo and delete its temporary files.");
    }
}

fn walk(root: &Path, dir: &Path, items: &mut Vec<Item>) -> Result<()> {
    let mut entries: Vec<_> =
        std::fs::read_dir(dir).with_context(|| format!("list {}", dir.display()))?.collect::<Result<_, _>>()?;
    entries.sort_by_key(std::fs::DirEntry::file_name);
    for entry in entries {
        let (path, kind) = (entry.path(), entry.file_type()?);
        if kind.is_dir() {
            walk(root, &path, items)?;
        } else if kind.is_file() {
            let Some(key) = path.strip_prefix(root)?.to_str().map(str::to_owned) else { continue };
            items.push(Item { key, bytes: entry.metadata()?.len(), source: path });
        }
    }
    Ok(())
}

fn upload(server: &S3Server, items: &[Item]) -> Result<()> {
    for item in items {
        let mut bytes = std::fs::read(&item.source).with_context(|| format!("read {}", item.source.display()))?;
        bytes.truncate(usize::try_from(item.bytes)?);
        server.put(BUCKET, &item.key, &bytes).with_context(|| format!("put {}", item.key))?;
    }
    Ok(())
}

/// Reads every file once, [`READERS`] at a time, and compares it with its source.
async fn pass<'a, F, S>(
    name: &'static str,
    proxy: &FaultProxy,
    items: &'a [Item],
    open: impl Fn(&'a Item) -> F,
) -> Result<Pass>
where
    F: Future<Output = Result<S>>,
    S: stream::Stream<Item = Result<bytes::Bytes>> + Unpin,
{
    let total: u64 = items.iter().map(|item| item.bytes).sum();
    let bar = bar(name, total);
    proxy.reset_stats();
    let began = Instant::now();
    let (open, progress) = (&open, &bar);
    stream::iter(items)
        .map(|item| async move {
            let mut chunks = open(item).await.with_context(|| format!("open {}", item.key))?;
            let source = Arc::new(std::fs::File::open(&item.source)?);
            let mut offset = 0;
            while let Some(chunk) = chunks.try_next().await.with_context(|| format!("read {}", item.key))? {
                compare(&source, offset, &chunk).with_context(|| item.key.clone())?;
                offset += u64::try_from(chunk.len())?;
                progress.inc(u64::try_from(chunk.len())?);
            }
            ensure!(offset == item.bytes, "{}: received {offset} of {} bytes", item.key, item.bytes);
            Ok(())
        })
        .buffer_unordered(READERS)
        .try_collect::<()>()
        .await?;
    let took = began.elapsed();
    bar.finish_and_clear();
    println!("{name}: {:.1} s", took.as_secs_f64());
    Ok(Pass { name, took, bytes: total, store: proxy.stats() })
}

fn compare(source: &std::fs::File, offset: u64, chunk: &[u8]) -> Result<()> {
    use std::os::unix::fs::FileExt;
    let mut expected = vec![0; chunk.len()];
    source.read_exact_at(&mut expected, offset)?;
    if expected != chunk {
        bail!("bytes from {offset} on differ from the source");
    }
    Ok(())
}

fn bar(name: &'static str, total: u64) -> ProgressBar {
    let target =
        if std::io::stderr().is_terminal() { ProgressDrawTarget::stderr() } else { ProgressDrawTarget::hidden() };
    let style = ProgressStyle::with_template("{msg:26} {bar:30} {bytes:>10} {bytes_per_sec:>12} {eta:>5} left")
        .expect("the template is a constant");
    ProgressBar::with_draw_target(Some(total), target).with_style(style).with_message(name)
}

fn table(passes: &[Pass]) -> Table {
    let mut table = Table::new();
    table.load_style(presets::UTF8_BORDERS_ONLY).set_header(vec![
        "read",
        "seconds",
        "MB/s",
        "store requests",
        "MB from the store",
    ]);
    for column in 1..5 {
        table.column_mut(column).expect("five columns").set_cell_alignment(CellAlignment::Right);
    }
    for pass in passes {
        let seconds = pass.took.as_secs_f64();
        table.add_row(vec![
            pass.name.to_owned(),
            format!("{seconds:.2}"),
            format!("{:.1}", mb(pass.bytes) / seconds),
            pass.store.total_requests().to_string(),
            format!("{:.1}", mb(pass.store.down_bytes)),
        ]);
    }
    table
}

fn mb(bytes: u64) -> f64 {
    let kib = u32::try_from(bytes / 1024).unwrap_or(u32::MAX);
    f64::from(kib) * 1024.0 / 1e6
}
