//! An in-process S3 server with real HTTP, signature checks and on-disk data.
//!
//! Uses the `s3s` crate with a custom backend. Unlike that crate's file backend, it supports keys that are prefixes of
//! others or end in a slash, efficient paging, atomic replacement, conditional requests and S3 error codes.
//! Acknowledged requests survive a process crash. There is no versioning, ACL or encryption, and only one process may
//! use a directory.

mod api;
mod blob;
mod condition;
mod index;
mod list;

use crate::background::Background;
use blob::Blobs;
use hyper_util::rt::{TokioIo, TokioTimer};
use index::{Headers, Index};
use parking_lot::Mutex;
use s3s::auth::{S3Auth, SecretKey};
use s3s::service::{S3Service, S3ServiceBuilder};
use s3s::{S3Result, s3_error};
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::sync::Arc;

/// The minimum size that S3 requires for every part except the last.
pub const S3_MIN_PART_BYTES: u64 = 5 << 20;

/// The configuration of a server.
#[derive(Clone, Debug)]
pub struct Options {
    /// The address to listen at. Port 0 selects any free port.
    pub addr: SocketAddr,
    pub access_key: String,
    pub secret_key: String,
    /// Minimum size of every part except the last. Completing an upload with a smaller part fails with
    /// `EntityTooSmall`.
    pub min_part_bytes: u64,
}

impl Default for Options {
    fn default() -> Options {
        Options {
            addr: (Ipv4Addr::LOCALHOST, 0).into(),
            access_key: "testkit-access".into(),
            secret_key: "testkit-secret".into(),
            min_part_bytes: S3_MIN_PART_BYTES,
        }
    }
}

/// A running server. Dropping it closes the port and every connection immediately, as `kill -9` would, and keeps the
/// data. To restart it, start another server with the same directory and address.
pub struct S3Server {
    addr: SocketAddr,
    options: Options,
    store: Arc<Store>,
    _background: Background,
}

/// State that HTTP requests and the test's direct calls share.
struct Store {
    blobs: Arc<Blobs>,
    index: Mutex<Index>,
    min_part_bytes: u64,
}

impl S3Server {
    /// Opens or creates the store in `dir`, and starts listening. The caller needs no runtime. Start-up replays the
    /// whole log, which takes a few microseconds per object.
    ///
    /// Fails if the directory is unusable, its log is corrupt, or the address is in use.
    pub fn start(dir: &Path, options: Options) -> io::Result<S3Server> {
        let blobs = Blobs::open(dir)?;
        let index = Mutex::new(Index::open(dir, blobs.clone())?);
        let store = Arc::new(Store { blobs, index, min_part_bytes: options.min_part_bytes });
        let service = service(&store, &options);

        let background = Background::start("s3")?;
        let listener = background.listen(options.addr)?;
        let addr = listener.local_addr()?;
        background.spawn(serve(listener, service));
        Ok(S3Server { addr, options, store, _background: background })
    }

    pub fn addr(&self) -> SocketAddr {
        self.addr
    }

    /// Returns the URL `http://host:port`, for clients with path-style addressing.
    pub fn endpoint(&self) -> String {
        format!("http://{}", self.addr)
    }

    pub fn access_key(&self) -> &str {
        &self.options.access_key
    }

    pub fn secret_key(&self) -> &str {
        &self.options.secret_key
    }

    /// Returns the properties that a namespace needs to reach a bucket at `endpoint`, which is this server or a proxy.
    pub fn properties(endpoint: String) -> [(&'static str, String); 3] {
        [
            ("goosefs.underfs.s3.endpoint", endpoint),
            ("goosefs.underfs.s3.region", "us-east-1".to_owned()),
            ("goosefs.underfs.s3.disable.dns.buckets", "true".to_owned()),
        ]
    }

    /// Returns the credentials for a namespace on this server.
    pub fn secrets(&self) -> [(&'static str, &str); 2] {
        [("s3a.accessKeyId", self.access_key()), ("s3a.secretKey", self.secret_key())]
    }

    /// Creates a bucket unless it exists.
    pub fn create_bucket(&self, bucket: &str) -> io::Result<()> {
        self.store.index.lock().create_bucket(bucket).map(drop)
    }

    /// Writes an object directly, without HTTP, to simulate another user of the store. Returns its ETag without quotes.
    pub fn put(&self, bucket: &str, key: &str, bytes: &[u8]) -> io::Result<String> {
        self.put_repeated(bucket, key, bytes, 1)
    }

    /// Like [`S3Server::put`], for an object that consists of `bytes` repeated `times` times. The bytes are stored
    /// once.
    pub fn put_repeated(&self, bucket: &str, key: &str, bytes: &[u8], times: usize) -> io::Result<String> {
        let mut writer = self.store.blobs.writer();
        writer.write_blocking(bytes)?;
        let (blob, etag) = writer.finish();
        let blobs = blob.map_or_else(Vec::new, |blob| vec![blob; times]);
        let mut index = self.store.index.lock();
        if !index.has_bucket(bucket) {
            return Err(io::Error::new(io::ErrorKind::NotFound, format!("there is no bucket {bucket}")));
        }
        Ok(index.put(bucket, key, blobs, etag, Headers::default())?.etag().to_owned())
    }

    /// Returns the content of an object, or `None` if it does not exist. Reads the whole object into memory, so it is
    /// unsuitable for large ones.
    pub fn get(&self, bucket: &str, key: &str) -> io::Result<Option<Vec<u8>>> {
        let object = self.store.index.lock().object(bucket, key);
        object.map(|object| object.read_blocking()).transpose()
    }

    /// Deletes an object directly, without HTTP. Returns whether it existed.
    pub fn delete(&self, bucket: &str, key: &str) -> io::Result<bool> {
        self.store.index.lock().delete(bucket, key)
    }

    /// Returns the keys in `bucket` that start with `prefix`, in order.
    pub fn keys(&self, bucket: &str, prefix: &str) -> Vec<String> {
        self.store.index.lock().keys(bucket, prefix)
    }

    /// Returns the writes and deletes of the keys that start with `key`, with Unix times in milliseconds. Tests include
    /// this in failure reports.
    pub fn history(&self, bucket: &str, key: &str) -> Vec<String> {
        self.store.index.lock().history(&format!("{bucket}/{key}"))
    }

    /// Returns the number of multipart uploads that are neither completed nor aborted. A client that gives up must
    /// leave none.
    pub fn open_uploads(&self) -> usize {
        self.store.index.lock().open_uploads()
    }
}

fn service(store: &Arc<Store>, options: &Options) -> S3Service {
    let mut builder = S3ServiceBuilder::new(api::Api(store.clone()));
    builder.set_auth(SingleKeyAuth {
        access_key: options.access_key.clone(),
        secret_key: options.secret_key.as_str().into(),
    });
    builder.build()
}

/// Accepts one key pair. Other access keys get S3's `InvalidAccessKeyId`, which the authenticator of `s3s` does not
/// return.
struct SingleKeyAuth {
    access_key: String,
    secret_key: SecretKey,
}

#[async_trait::async_trait]
impl S3Auth for SingleKeyAuth {
    async fn get_secret_key(&self, access_key: &str) -> S3Result<SecretKey> {
        if access_key == self.access_key {
            return Ok(self.secret_key.clone());
        }
        Err(s3_error!(InvalidAccessKeyId, "The AWS Access Key Id you provided does not exist in our records."))
    }
}

async fn serve(listener: tokio::net::TcpListener, service: S3Service) {
    loop {
        // Descriptor exhaustion is temporary, and any other error would recur immediately, so the loop pauses in both
        // cases.
        let Ok((socket, _)) = listener.accept().await else {
            tokio::time::sleep(std::time::Duration::from_millis(10)).await;
            continue;
        };
        drop(socket.set_nodelay(true));
        let connection = hyper::server::conn::http1::Builder::new()
            .timer(TokioTimer::new())
            .serve_connection(TokioIo::new(socket), service.clone());
        // A broken connection is for the client to handle, and is often the purpose of the test.
        tokio::spawn(async move { drop(connection.await) });
    }
}
