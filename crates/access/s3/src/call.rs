//! The context in which an operation runs.

use crate::GatewayConfig;
use crate::buckets::Buckets;
use crate::credentials::Credentials;
use crate::error::to_s3;
use crate::exchange::{Budget, Exchange};
use crate::keys::Keys;
use crate::metrics::Metrics;
use crate::socket::ClientSocket;
use client::files::{Entry, Files, List};
use client::guard::Guard;
use client::{FileSystem, MakeDirectory};
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use http::{HeaderMap, Uri};
use parking_lot::Mutex;
use s3s::{S3Error, S3Request, S3Result};
use std::borrow::Cow;
use std::sync::Arc;
use types::{GfsPath, Mode};

/// The parts of a gateway that all requests use.
pub(crate) struct Shared {
    pub config: GatewayConfig,
    pub credentials: Arc<Credentials>,
    pub keys: Keys,
    pub buckets: Buckets,
    pub budget: Budget,
    pub metrics: Metrics,
    pub guard: Guard,
    /// Private, so that no operation can run with the gateway's own permissions.
    fs: FileSystem,
}

impl Shared {
    pub fn new(config: GatewayConfig, credentials: Arc<Credentials>) -> Shared {
        let fs = config.cluster.clone().lazy(&config.security);
        fs.trust_addresses();
        Shared {
            keys: Keys::new(fs.clone(), credentials.clone()),
            credentials,
            buckets: Buckets::new(fs.clone()),
            budget: Budget::new(config.memory_bytes),
            metrics: Metrics::new(),
            guard: Guard::default(),
            config,
            fs,
        }
    }
}

/// A request extension with the authenticated user, and the parts of the request that `s3s` does not parse.
#[derive(Clone)]
pub(crate) struct Admitted {
    pub user: String,
    pub is_anonymous: bool,
    /// The URI as the client sent it.
    pub uri: Uri,
    pub withheld: HeaderMap,
    pub trailers: Option<Trailers>,
}

/// The trailers of an `aws-chunked` body, which are known once it has been read.
#[derive(Clone, Default)]
pub(crate) struct Trailers(Arc<Mutex<Option<HeaderMap>>>);

impl Trailers {
    pub fn set(&self, trailers: HeaderMap) {
        *self.0.lock() = Some(trailers);
    }

    pub fn take(&self) -> Option<HeaderMap> {
        self.0.lock().take()
    }
}

/// An admitted request. `fs` and `files` act as its user, and `files` applies the umask.
pub(crate) struct Call {
    pub shared: Arc<Shared>,
    pub exchange: Arc<Exchange>,
    pub user: String,
    pub is_anonymous: bool,
    pub fs: FileSystem,
    pub files: Files,
    pub uri: Uri,
    pub headers: HeaderMap,
    pub trailers: Option<Trailers>,
    /// Set if the request is for an open-ended range.
    pub socket: Option<Arc<ClientSocket>>,
}

impl Call {
    /// Separates a request's context from its input.
    pub fn split<T>(shared: &Arc<Shared>, mut request: S3Request<T>) -> (Call, T) {
        let admitted = request.extensions.remove().expect("authentication precedes every operation");
        let call = Call::new(shared, Exchange::of(&request.extensions), admitted, request.headers);
        (Call { socket: request.extensions.remove(), ..call }, request.input)
    }

    pub fn new(shared: &Arc<Shared>, exchange: Arc<Exchange>, admitted: Admitted, mut headers: HeaderMap) -> Call {
        let Admitted { user, is_anonymous, uri, withheld, trailers } = admitted;
        headers.extend(withheld);
        let fs = shared.fs.as_user(&user);
        Call {
            shared: shared.clone(),
            exchange,
            user,
            is_anonymous,
            files: fs.files().with_umask(shared.config.umask),
            fs,
            uri,
            headers,
            trailers,
            socket: None,
        }
    }

    pub fn header(&self, name: &str) -> Option<&str> {
        header(&self.headers, name)
    }

    /// Lists a directory by name, with one page in memory at a time.
    pub fn entries(&self, directory: GfsPath, options: List) -> BoxStream<'_, S3Result<Entry>> {
        let pages = stream::try_unfold(Some((directory, options)), move |next| async move {
            let Some((directory, options)) = next else { return Ok(None) };
            let page = self.files.list(&directory, &options).await.map_err(to_s3)?;
            let next = page.next.map(|after| (directory, List { after: Some(after), ..options }));
            Ok::<_, S3Error>(Some((stream::iter(page.entries).map(Ok), next)))
        });
        pages.try_flatten().boxed()
    }

    /// Returns the mode that a new directory gets unless a default ACL replaces the umask.
    pub fn directory_mode(&self) -> Mode {
        Mode::new(0o777 & !self.shared.config.umask)
    }

    pub fn directory_options(&self) -> MakeDirectory {
        MakeDirectory { mode: Mode::new(0o777), ..MakeDirectory::default() }
    }
}

/// Returns a header's value. The server has already refused values that are not UTF-8.
pub(crate) fn header<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    str::from_utf8(headers.get(name)?.as_bytes()).ok()
}

pub(crate) fn parameters(uri: &Uri) -> form_urlencoded::Parse<'_> {
    form_urlencoded::parse(uri.query().unwrap_or_default().as_bytes())
}

pub(crate) fn parameter<'a>(uri: &'a Uri, name: &str) -> Option<Cow<'a, str>> {
    parameters(uri).find(|(found, _)| found == name).map(|(_, value)| value)
}
