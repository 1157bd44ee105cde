//! Calls to the leader, with leader discovery, retries and failover.

use crate::cluster::link::{self, Link, RETRIES, Service, kind_of};
use crate::error::IN_ZOOKEEPER;
use crate::{ClientConfig, Error, MasterTransport, Result};
use bytes::Bytes;
use election::{Directory, ZooKeeper};
use futures::future::BoxFuture;
use futures::stream::{FuturesUnordered, StreamExt};
use parking_lot::Mutex;
use prost::Message;
use proto::Unary;
use proto::grpc::version::{GetServiceVersionPRequest, ServiceType};
use rpc::{AuthType, Identity, SystemEntropy};
use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::time::{Instant, sleep_until, timeout_at};
use tonic::{Code, Status};
use types::{Entropy, ErrorKind, OperationId};

/// A call that has no answer after this long has its master asked, as often, whether it is still there.
const ASK_EVERY: Duration = Duration::from_millis(500);
/// How long a master that is there may take to say so; longer in each further round of a search.
const SILENCE: Duration = Duration::from_secs(1);
/// Pauses between two rounds of a search: short for as long as an election takes, then longer and longer.
const SEARCH: rpc::RetryPolicy =
    rpc::RetryPolicy { tries: 64, base: Duration::from_millis(100), cap: Duration::from_secs(3) };
const QUICK_ROUNDS: u32 = 16;
/// A client that never reached a master gives up after this long: most likely the address is wrong or nothing runs.
const FIRST_PATIENCE: Duration = Duration::from_secs(3);
/// Time for ZooKeeper to notice an expired session, and for the successor to take over the journal.
const TAKEOVER_MARGIN: Duration = Duration::from_secs(10);

/// The way to the leading master. One connection carries all calls.
pub(crate) struct Master {
    config: Arc<ClientConfig>,
    identity: Identity,
    /// None: the network.
    way: Option<Arc<dyn MasterTransport>>,
    /// Set in ZooKeeper mode, where it replaces the configured list of masters.
    directory: Option<Arc<Directory>>,
    /// The one that led when it was asked last.
    current: Mutex<Option<Arc<Link>>>,
    /// Held while looking for it, so that callers wait for one connection instead of opening many.
    searching: tokio::sync::Mutex<()>,
    was_connected: AtomicBool,
}

impl Master {
    pub(crate) fn new(config: Arc<ClientConfig>) -> Master {
        let (current, searching, was_connected) =
            (Mutex::default(), tokio::sync::Mutex::default(), AtomicBool::new(false));
        Master {
            identity: link::identity(&config),
            config,
            way: None,
            directory: None,
            current,
            searching,
            was_connected,
        }
    }

    pub(crate) fn with_zookeeper(self, zookeeper: Option<ZooKeeper>) -> Master {
        Master { directory: zookeeper.map(|config| Arc::new(Directory::new(config))), ..self }
    }

    pub(crate) fn zookeeper(&self) -> Option<&ZooKeeper> {
        self.directory.as_deref().map(Directory::config)
    }

    pub(crate) async fn list(&self) -> Result<Vec<(String, u16)>> {
        self.addresses(Instant::now() + self.patience()).await.map_err(|(why, _)| self.no_master(why))
    }

    fn addresses(&self, until: Instant) -> BoxFuture<'_, std::result::Result<Vec<(String, u16)>, Sought>> {
        Box::pin(async move {
            let Some(directory) = &self.directory else { return Ok(self.config.masters.clone()) };
            let members = match timeout_at(until, directory.members()).await {
                Ok(members) => members.map_err(|error| (error.to_string(), error.kind()))?,
                Err(_) => return Err(("ZooKeeper does not respond".to_owned(), ErrorKind::Unavailable)),
            };
            Ok(members
                .iter()
                .map(|member| (member.host.trim_matches(['[', ']']).to_owned(), member.rpc_port))
                .collect())
        })
    }

    pub(crate) fn over(config: Arc<ClientConfig>, way: Arc<dyn MasterTransport>) -> Master {
        Master { way: Some(way), ..Master::new(config) }
    }

    /// Creates a client that logs in as `proxy` does and acts as the user of `config`.
    pub(crate) fn proxied(config: Arc<ClientConfig>, proxy: &Master) -> Master {
        let acting_as = Some(config.user.clone());
        let identity = Identity { user: proxy.identity.user.clone(), auth: AuthType::Simple, acting_as };
        let was_connected = AtomicBool::new(proxy.was_connected.load(Ordering::Relaxed));
        Master {
            identity,
            way: proxy.way.clone(),
            directory: proxy.directory.clone(),
            was_connected,
            ..Master::new(config)
        }
    }

    pub(crate) fn identity(&self) -> &Identity {
        &self.identity
    }

    /// A fresh operation id: the same on every retry of one mutation.
    pub(crate) fn operation_id(&self) -> OperationId {
        OperationId(self.entropy().next_u128())
    }

    fn entropy(&self) -> &dyn Entropy {
        match &self.way {
            Some(way) => way.as_ref(),
            None => &SystemEntropy,
        }
    }

    /// Connects if need be. Errors: [`Error::NoMaster`] after the patience for it ran out.
    pub(crate) async fn connect(&self) -> Result<()> {
        self.find_anew(Instant::now() + self.patience()).await.map(drop)
    }

    /// Calls a unary method on the leader, with retries and failover until the deadline. A mutation's request must carry
    /// its operation id, and may still take effect if the future is dropped.
    pub(crate) async fn ask<M: Unary>(&self, verb: &'static str, subject: &str, request: M) -> Result<M::Answer> {
        let response = self.call_encoded(verb, subject, M::PATH, request.encode_to_vec().into()).await?;
        rpc::decode_response::<M>(response).map_err(|status| Error::refused(verb, subject, &status))
    }

    fn call_encoded<'a>(
        &'a self,
        verb: &'static str,
        subject: &'a str,
        method: &'static str,
        request: Bytes,
    ) -> BoxFuture<'a, Result<Bytes>> {
        Box::pin(async move {
            let request = &request;
            let call = |link: Arc<Link>, until| async move {
                match link.native_for(method) {
                    Some(native) => native.call_encoded(method, request, until).await,
                    None => Box::pin(watched(&link, link.call_encoded(method, request.clone(), until))).await,
                }
            };
            self.tries(verb, subject, call).await
        })
    }

    /// The same for what is more than one answer. `call` must send the same operation id every time.
    pub(crate) async fn call<T, F>(&self, verb: &'static str, subject: &str, call: impl Fn(Service) -> F) -> Result<T>
    where
        F: Future<Output = std::result::Result<T, Status>>,
    {
        let call = &call;
        let call = |link: Arc<Link>, until| async move {
            let call = async { call(link.service().await?).await };
            Box::pin(link::in_time(until, watched(&link, call))).await
        };
        self.tries(verb, subject, call).await
    }

    async fn tries<T, F>(&self, verb: &'static str, subject: &str, call: impl Fn(Arc<Link>, Instant) -> F) -> Result<T>
    where
        F: Future<Output = std::result::Result<T, Status>>,
    {
        let deadline = Instant::now() + self.config.rpc_timeout;
        let mut give_up: Option<Instant> = None;
        let mut last = None;
        for number in 0..RETRIES.tries {
            let link = match self.link() {
                Some(link) => link,
                None => {
                    let until = give_up.unwrap_or_else(|| Instant::now() + self.patience());
                    self.find_anew(until.min(deadline)).await?
                }
            };
            let status = match call(link.clone(), deadline).await {
                Ok(answer) => return Ok(answer),
                Err(status) => status,
            };
            let kind = kind_of(&status);
            if kind == ErrorKind::Timeout && Instant::now() >= deadline {
                break;
            }
            if link::spoils_connection(kind) {
                self.forget(&link);
            }
            let give_up = *give_up.get_or_insert_with(|| Instant::now() + self.config.polling_timeout);
            let pause = RETRIES.pause(number, kind, self.entropy().next_u64()).map(|pause| Instant::now() + pause);
            let Some(next) = pause.filter(|next| *next < give_up.min(deadline)) else {
                return Err(Error::refused(verb, subject, &status));
            };
            tracing::debug!(verb, subject, number, code = ?status.code(), message = status.message(), "retrying the request");
            last = Some(status.message().to_owned());
            sleep_until(next).await;
        }
        Err(Error::Timeout { verb, subject: subject.to_owned(), seconds: self.config.rpc_timeout.as_secs(), last })
    }

    fn patience(&self) -> Duration {
        if self.was_connected.load(Ordering::Relaxed) { self.config.polling_timeout } else { FIRST_PATIENCE }
    }

    fn forget(&self, link: &Arc<Link>) {
        let mut current = self.current.lock();
        if current.as_ref().is_some_and(|there| Arc::ptr_eq(there, link)) {
            *current = None;
        }
    }

    /// The way to the master that led last, unless it is over.
    fn link(&self) -> Option<Arc<Link>> {
        self.current.lock().as_ref().filter(|link| !link.is_over()).cloned()
    }

    fn find_anew(&self, until: Instant) -> BoxFuture<'_, Result<Arc<Link>>> {
        Box::pin(async move {
            let Ok(_alone) = timeout_at(until, self.searching.lock()).await else {
                return Err(self.no_master("the search for the leader timed out".into()));
            };
            if let Some(link) = self.link() {
                return Ok(link);
            }
            let link = match self.search(until).await {
                Err(error @ Error::NoMaster { .. }) => match Box::pin(self.takeover_deadline()).await {
                    Some(until) => self.search(until).await?,
                    None => return Err(error),
                },
                found => found?,
            };
            *self.current.lock() = Some(link.clone());
            Ok(link)
        })
    }

    /// Returns how long a new client waits for a failover in ZooKeeper mode. Registered masters show that its settings are
    /// right, and a dead leader is replaced only when its session has expired.
    async fn takeover_deadline(&self) -> Option<Instant> {
        let zookeeper = self.zookeeper().filter(|_| !self.was_connected.load(Ordering::Relaxed))?;
        let registered = self.addresses(Instant::now() + SILENCE).await.ok()?;
        let wait = (zookeeper.session_timeout + TAKEOVER_MARGIN).min(self.config.polling_timeout);
        (!registered.is_empty()).then(|| Instant::now() + wait)
    }

    /// Looks for the leading master, round by round.
    async fn search(&self, until: Instant) -> Result<Arc<Link>> {
        for number in 0..SEARCH.tries {
            let (why, kind) = match self.find(number, until).await {
                Ok(link) => {
                    self.was_connected.store(true, Ordering::Relaxed);
                    return Ok(link);
                }
                Err((message, kind)) if self.is_proxy_refused(kind) => {
                    let subject = format!("{:?}", self.config.user);
                    return Err(Error::Refused { verb: "act as", subject, kind: ErrorKind::Denied, message });
                }
                Err(sought) => sought,
            };
            let pause = SEARCH.pause(number.saturating_sub(QUICK_ROUNDS), kind, self.entropy().next_u64());
            match pause.map(|pause| Instant::now() + pause).filter(|next| *next < until) {
                Some(next) => sleep_until(next).await,
                None => return Err(self.no_master(why)),
            }
        }
        Err(self.no_master("too many attempts".into()))
    }

    fn is_proxy_refused(&self, kind: ErrorKind) -> bool {
        self.identity.acting_as.is_some() && matches!(kind, ErrorKind::Unauthenticated | ErrorKind::Invalid)
    }

    fn no_master(&self, why: String) -> Error {
        if let Some(ZooKeeper { address, path, .. }) = self.zookeeper() {
            return Error::NoMaster { masters: format!("{IN_ZOOKEEPER} {address}{path}"), why };
        }
        let masters: Vec<_> = self.config.masters.iter().map(|(host, port)| format!("{host}:{port}")).collect();
        Error::NoMaster { masters: masters.join(","), why }
    }

    /// One round over all masters at once: one that hangs holds up nobody. With a single one nothing is polled: it leads, or
    /// its answers will say so. Error: why the last one was not it; a kind that is not transient ends the search, for what
    /// answers is no master.
    async fn find(&self, round: u32, until: Instant) -> std::result::Result<Arc<Link>, Sought> {
        let masters = self.addresses(until).await?;
        let (mut sought, hint) = match self.directory {
            None => (("no address is configured".to_owned(), ErrorKind::Invalid), "electing a leader needs a majority"),
            Some(_) => (("none is registered".to_owned(), ErrorKind::Unavailable), "none has taken over yet"),
        };
        let open = async |host: &str, port: u16| {
            let (config, way) = (&self.config, self.way.as_ref());
            let opened = Link::open(host, port, self.identity.clone(), config, way, until).await.map(Arc::new);
            opened.map_err(|error| (types::sentence(&error), error.kind()))
        };
        if let ([(host, port)], None) = (masters.as_slice(), &self.directory) {
            return open(host, *port).await;
        }
        let patience = self.config.polling_timeout.min(SILENCE * (round + 1));
        let until_answer = until.min(Instant::now() + patience);
        let ask = async |host, port| (host, port, self.leads(host, port, until_answer).await);
        let mut asked: FuturesUnordered<_> = masters.iter().map(|(host, port)| ask(host, *port)).collect();
        while let Some((host, port, answer)) = asked.next().await {
            match answer {
                Ok(true) => match open(host, port).await {
                    Ok(link) => return Ok(link),
                    Err((why, kind)) if self.is_proxy_refused(kind) => return Err((why, kind)),
                    Err(why) => sought = why,
                },
                Ok(false) => sought = (format!("{host}:{port} is a standby; {hint}"), ErrorKind::Unavailable),
                Err((why, kind)) if kind.is_transient() => sought = (why, kind),
                Err(last) => return Err(last),
            }
        }
        Err(sought)
    }

    /// Whether the master at this address leads, asked without a handshake.
    async fn leads(&self, host: &str, port: u16, until: Instant) -> std::result::Result<bool, Sought> {
        let unproven = Identity { user: self.config.user.clone(), auth: AuthType::NoSasl, acting_as: None };
        let opened = Link::open(host, port, unproven, &self.config, self.way.as_ref(), until).await;
        let link = opened.map_err(|error| (types::sentence(&error), error.kind()))?;
        match timeout_at(until, ask_whether_it_leads(&link, until)).await {
            Ok(Ok(leads)) => Ok(leads),
            Ok(Err(status)) => Err((format!("{host}:{port}: {}", status.message()), kind_of(&status))),
            Err(_) => Err((format!("{host}:{port} does not respond"), ErrorKind::Unavailable)),
        }
    }
}

/// Does `work` while the master answers other questions: one that hangs, or to which the way is cut, does not, though its
/// connection stands.
async fn watched<T>(
    link: &Link,
    work: impl Future<Output = std::result::Result<T, Status>>,
) -> std::result::Result<T, Status> {
    let silence = async {
        loop {
            tokio::time::sleep(ASK_EVERY).await;
            let until = Instant::now() + SILENCE;
            if timeout_at(until, ask_whether_it_leads(link, until)).await.is_err() {
                return Status::unavailable(format!("{} stopped responding", link.address()));
            }
        }
    };
    tokio::select! {
        biased;
        done = work => done,
        silent = silence => Err(silent),
    }
}

/// The official clients' question.
async fn ask_whether_it_leads(link: &Link, until: Instant) -> std::result::Result<bool, Status> {
    let request = GetServiceVersionPRequest {
        service_type: Some(ServiceType::MetaMasterClientService.into()),
        allowed_on_standby_masters: Some(false),
    };
    match link.call_encoded(GetServiceVersionPRequest::PATH, request.encode_to_vec().into(), until).await {
        Ok(_) => Ok(true),
        Err(status) if status.code() == Code::NotFound => Ok(false),
        Err(status) => Err(status),
    }
}

/// Why a round found no leader, and whether another may.
type Sought = (String, ErrorKind);
