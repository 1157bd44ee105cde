//! Calls to the leader, with leader discovery, retries and failover.

use crate::cluster::link::{self, Link, RETRIES, Service, kind_of};
use crate::cluster::members::Members;
use crate::error::{ACT_AS, IN_ZOOKEEPER, NO_MAJORITY, tag};
use crate::{ClientConfig, Error, MasterTransport, Result};
use bytes::Bytes;
use election::{Directory, ZooKeeper};
use futures::future::BoxFuture;
use futures::stream::{FuturesUnordered, StreamExt};
use parking_lot::Mutex;
use prost::Message;
use proto::Unary;
use proto::grpc::version::{GetServiceVersionPRequest, ServiceType};
use rpc::security::{Dialer, Security};
use rpc::{AuthType, Identity, Login, SystemEntropy};
use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::time::{Instant, sleep_until, timeout_at};
use tonic::{Code, Status};
use types::{Entropy, ErrorKind, OperationId, Reason};

/// Interval at which a master is probed while a gRPC call to it is pending.
const PROBE_INTERVAL: Duration = Duration::from_millis(500);
/// How long a healthy master may take to respond to a probe. Each further round of a search allows this much more.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
/// A call that stays pending this long has had responses to its probes, so its master was working.
const WORKING_AFTER: Duration = Duration::from_secs(5);
/// The delay between rounds of a leader search. It grows only after [`QUICK_ROUNDS`], which outlast an election.
const SEARCH_BACKOFF: rpc::RetryPolicy =
    rpc::RetryPolicy { tries: 64, base: Duration::from_millis(100), cap: Duration::from_secs(3) };
const QUICK_ROUNDS: u32 = 16;
/// A client that has never reached a master gives up this early, because its address is probably wrong.
const FIRST_SEARCH_TIMEOUT: Duration = Duration::from_secs(3);
/// Time for ZooKeeper to notice an expired session, and for the successor to take over the journal.
const TAKEOVER_MARGIN: Duration = Duration::from_secs(10);

/// The client of the leading master. One connection carries all calls.
pub(crate) struct Master {
    config: Arc<ClientConfig>,
    login: Login,
    /// A custom transport, which replaces the network.
    transport: Option<Arc<dyn MasterTransport>>,
    /// Set in ZooKeeper mode, where it replaces the configured list of masters.
    directory: Option<Arc<Directory>>,
    members: Arc<Members>,
    /// The connection to the last known leader.
    current: Mutex<Option<Arc<Link>>>,
    /// This is held during a search, so that concurrent callers share one connection instead of opening many.
    search_lock: tokio::sync::Mutex<()>,
    was_connected: AtomicBool,
    /// See [`crate::FileSystem::wait_out_outages`]. A proxy shares it with its users.
    waits_out_outages: Arc<AtomicBool>,
    /// A long poll holds a permit, so that waiting calls never exhaust the connection.
    pub(crate) long_polls: tokio::sync::Semaphore,
}

impl Master {
    pub(crate) fn new(config: Arc<ClientConfig>) -> Master {
        Master::secured(config, &Security::default())
    }

    pub(crate) fn secured(config: Arc<ClientConfig>, security: &Security) -> Master {
        let login = link::login(&config).through(Dialer::to_masters(security));
        Master {
            members: Members::new(config.clone(), login.clone()),
            login,
            config,
            transport: None,
            directory: None,
            current: Mutex::default(),
            search_lock: tokio::sync::Mutex::default(),
            was_connected: AtomicBool::new(false),
            waits_out_outages: Arc::default(),
            long_polls: tokio::sync::Semaphore::new(rpc::MAX_CALLS / 2),
        }
    }

    pub(crate) fn with_zookeeper(self, zookeeper: Option<ZooKeeper>) -> Master {
        Master { directory: zookeeper.map(|config| Arc::new(Directory::new(config))), ..self }
    }

    pub(crate) fn zookeeper(&self) -> Option<&ZooKeeper> {
        self.directory.as_deref().map(Directory::config)
    }

    pub(crate) async fn list(&self) -> Result<Vec<(String, u16)>> {
        self.addresses(Instant::now() + self.search_timeout()).await.map_err(|(why, _)| self.no_master(why))
    }

    fn addresses(&self, until: Instant) -> BoxFuture<'_, std::result::Result<Vec<(String, u16)>, SearchError>> {
        Box::pin(async move {
            let Some(directory) = &self.directory else { return Ok(self.members.addresses()) };
            let members = match timeout_at(until, directory.members()).await {
                Ok(members) => members.map_err(|error| (error.to_string(), error.kind()))?,
                Err(_) => return Err(("ZooKeeper does not respond".to_owned(), ErrorKind::Unavailable)),
            };
            let address =
                |member: &election::Member| (member.host.trim_matches(['[', ']']).to_owned(), member.rpc_port);
            Ok(members.iter().map(address).collect())
        })
    }

    pub(crate) fn with_transport(config: Arc<ClientConfig>, transport: Arc<dyn MasterTransport>) -> Master {
        Master { transport: Some(transport), ..Master::new(config) }
    }

    /// Creates a client that logs in as `proxy` does and acts as the user of `config`, in `groups` if they are given.
    pub(crate) fn proxied(config: Arc<ClientConfig>, groups: Option<&[String]>, proxy: &Master) -> Master {
        let acting_as = Some(config.user.clone());
        let identity = Identity { user: proxy.login.identity.user.clone(), auth: AuthType::Simple, acting_as };
        let was_connected = AtomicBool::new(proxy.was_connected.load(Ordering::Relaxed));
        let login = match groups {
            Some(groups) => Login::in_groups(identity, groups),
            None => identity.into(),
        };
        Master {
            login: login.through(Dialer::to_masters(proxy.login.security())),
            transport: proxy.transport.clone(),
            directory: proxy.directory.clone(),
            members: proxy.members.clone(),
            waits_out_outages: proxy.waits_out_outages.clone(),
            was_connected,
            ..Master::new(config)
        }
    }

    pub(crate) fn trust_addresses(&self) {
        self.was_connected.store(true, Ordering::Relaxed);
    }

    pub(crate) fn wait_out_outages(&self) {
        self.waits_out_outages.store(true, Ordering::Relaxed);
    }

    pub(crate) fn waits_out_outages(&self) -> bool {
        self.waits_out_outages.load(Ordering::Relaxed)
    }

    pub(crate) fn login(&self) -> &Login {
        &self.login
    }

    /// Generates an operation id. All retries of one mutation must carry the same id.
    pub(crate) fn operation_id(&self) -> OperationId {
        OperationId(self.entropy().next_u128())
    }

    fn entropy(&self) -> &dyn Entropy {
        match &self.transport {
            Some(transport) => transport.as_ref(),
            None => &SystemEntropy,
        }
    }

    /// Connects to the leader if necessary. Errors: [`Error::NoMaster`] if the search times out.
    pub(crate) async fn connect(&self) -> Result<()> {
        self.find_leader(Instant::now() + self.search_timeout()).await.map(drop)
    }

    /// Calls a unary method on the leader, with retries and failover until the deadline. A mutation's request must
    /// carry its operation id, and may still take effect if the future is dropped.
    pub(crate) async fn call<M: Unary>(&self, verb: &'static str, subject: &str, request: M) -> Result<M::Answer> {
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
                    None => Box::pin(unless_silent(&link, link.call_encoded(method, request.clone(), until))).await,
                }
            };
            self.with_retries(verb, subject, call).await
        })
    }

    /// Like [`Master::call`], for a streaming response. Every attempt of `call` must send the same operation id.
    pub(crate) async fn call_streaming<T, F>(
        &self,
        verb: &'static str,
        subject: &str,
        call: impl Fn(Service) -> F,
    ) -> Result<T>
    where
        F: Future<Output = std::result::Result<T, Status>>,
    {
        let call = &call;
        let call = |link: Arc<Link>, until| async move {
            let call = async { call(link.service().await?).await };
            Box::pin(link::with_deadline(until, unless_silent(&link, call))).await
        };
        self.with_retries(verb, subject, call).await
    }

    async fn with_retries<T, F>(
        &self,
        verb: &'static str,
        subject: &str,
        call: impl Fn(Arc<Link>, Instant) -> F,
    ) -> Result<T>
    where
        F: Future<Output = std::result::Result<T, Status>>,
    {
        loop {
            match self.retry_until_deadline(verb, subject, &call).await {
                Err(error) if self.waits_out_outages() && error.kind().is_transient() => {
                    tracing::warn!(%error, "still waiting for the cluster");
                    tokio::time::sleep(PROBE_INTERVAL).await;
                }
                outcome => return outcome,
            }
        }
    }

    async fn retry_until_deadline<T, F>(
        &self,
        verb: &'static str,
        subject: &str,
        call: &impl Fn(Arc<Link>, Instant) -> F,
    ) -> Result<T>
    where
        F: Future<Output = std::result::Result<T, Status>>,
    {
        let deadline = Instant::now() + self.config.rpc_timeout;
        let mut retry_until: Option<Instant> = None;
        let mut last = None;
        let mut last_reason = Reason::Other;
        for attempt in 0..RETRIES.tries {
            let link = match self.current_link() {
                Some(link) => link,
                None => {
                    let until = retry_until.unwrap_or_else(|| Instant::now() + self.search_timeout());
                    self.find_leader(until.min(deadline)).await?
                }
            };
            let started = Instant::now();
            let status = match call(link.clone(), deadline).await {
                Ok(response) => return Ok(response),
                Err(status) => status,
            };
            let kind = kind_of(&status);
            if kind == ErrorKind::Timeout && Instant::now() >= deadline {
                break;
            }
            if link::requires_reconnect(kind) {
                self.forget(&link);
            }
            // A long call may lose its master several times, and each outage gets the whole polling timeout.
            let is_lost = !rpc::is_server_response(&status) || link.is_closed();
            if is_lost && started.elapsed() >= WORKING_AFTER {
                retry_until = None;
            }
            let retry_until = *retry_until.get_or_insert_with(|| Instant::now() + self.config.polling_timeout);
            let retry_at = RETRIES.pause(attempt, kind, self.entropy().next_u64()).map(|delay| Instant::now() + delay);
            let Some(next) = retry_at.filter(|next| *next < retry_until.min(deadline)) else {
                return Err(Error::refused(verb, subject, &status));
            };
            tracing::debug!(verb, subject, number = attempt, code = ?status.code(), message = status.message(), "retrying the request");
            last = Some(status.message().to_owned());
            last_reason = rpc::reason_of(&status);
            sleep_until(next).await;
        }
        let verb = tag(verb, last_reason);
        Err(Error::Timeout { verb, subject: subject.to_owned(), seconds: self.config.rpc_timeout.as_secs(), last })
    }

    fn search_timeout(&self) -> Duration {
        if self.was_connected.load(Ordering::Relaxed) { self.config.polling_timeout } else { FIRST_SEARCH_TIMEOUT }
    }

    /// Returns the members to keep up to date, unless ZooKeeper or a custom transport supplies the masters.
    fn followed_members(&self) -> Option<&Arc<Members>> {
        (self.directory.is_none() && self.transport.is_none()).then_some(&self.members)
    }

    fn forget(&self, link: &Arc<Link>) {
        if let Some(members) = self.followed_members() {
            members.leader_lost();
        }
        let mut current = self.current.lock();
        if current.as_ref().is_some_and(|current| Arc::ptr_eq(current, link)) {
            *current = None;
        }
    }

    /// Returns the connection to the last known leader, unless it is closed.
    fn current_link(&self) -> Option<Arc<Link>> {
        self.current.lock().as_ref().filter(|link| !link.is_closed()).cloned()
    }

    fn find_leader(&self, until: Instant) -> BoxFuture<'_, Result<Arc<Link>>> {
        Box::pin(async move {
            let Ok(_guard) = timeout_at(until, self.search_lock.lock()).await else {
                return Err(self.no_master("the search for the leader timed out".into()));
            };
            if let Some(link) = self.current_link() {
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
            if let Some(members) = self.followed_members() {
                members.connected(&link);
            }
            Ok(link)
        })
    }

    /// Returns how long a new client waits for a failover in ZooKeeper mode. Registered masters show that its settings
    /// are right, and a dead leader is replaced only when its session has expired.
    async fn takeover_deadline(&self) -> Option<Instant> {
        let zookeeper = self.zookeeper().filter(|_| !self.was_connected.load(Ordering::Relaxed))?;
        let registered = self.addresses(Instant::now() + PROBE_TIMEOUT).await.ok()?;
        let wait = (zookeeper.session_timeout + TAKEOVER_MARGIN).min(self.config.polling_timeout);
        (!registered.is_empty()).then(|| Instant::now() + wait)
    }

    /// Searches for the leader in rounds, until `until`.
    async fn search(&self, until: Instant) -> Result<Arc<Link>> {
        for attempt in 0..SEARCH_BACKOFF.tries {
            let (why, kind) = match self.search_round(attempt, until).await {
                Ok(link) => {
                    self.was_connected.store(true, Ordering::Relaxed);
                    return Ok(link);
                }
                Err((message, kind)) if self.is_proxy_refused(kind) => {
                    let subject = format!("{:?}", self.config.user);
                    return Err(Error::Refused {
                        verb: tag(ACT_AS, Reason::Other),
                        subject,
                        kind: ErrorKind::Denied,
                        message,
                    });
                }
                Err((message, kind @ ErrorKind::Unauthenticated)) => {
                    return Err(Error::Refused {
                        verb: tag("connect to", Reason::Other),
                        subject: "the cluster".to_owned(),
                        kind,
                        message,
                    });
                }
                Err(failure) => failure,
            };
            if let Some(members) = self.followed_members() {
                members.leader_lost();
            }
            let delay = SEARCH_BACKOFF.pause(attempt.saturating_sub(QUICK_ROUNDS), kind, self.entropy().next_u64());
            match delay.map(|delay| Instant::now() + delay).filter(|next| *next < until) {
                Some(next) => sleep_until(next).await,
                None => return Err(self.no_master(why)),
            }
        }
        Err(self.no_master("too many attempts".into()))
    }

    fn is_proxy_refused(&self, kind: ErrorKind) -> bool {
        self.login.identity.acting_as.is_some() && matches!(kind, ErrorKind::Unauthenticated | ErrorKind::Invalid)
    }

    fn no_master(&self, why: String) -> Error {
        if let Some(ZooKeeper { address, path, .. }) = self.zookeeper() {
            return Error::NoMaster { masters: format!("{IN_ZOOKEEPER} {address}{path}"), why };
        }
        let masters: Vec<_> = self.members.addresses().iter().map(|(host, port)| format!("{host}:{port}")).collect();
        Error::NoMaster { masters: masters.join(","), why }
    }

    /// Probes all masters concurrently, so that a hung one delays nothing, and connects to the leader. A single
    /// configured master is not probed: its responses will show whether it leads.
    ///
    /// The error describes the last master that failed. One that is not transient ends the search, because the server
    /// at that address is not a master.
    async fn search_round(&self, round: u32, until: Instant) -> std::result::Result<Arc<Link>, SearchError> {
        let masters = self.addresses(until).await?;
        let (mut failure, hint) = match self.directory {
            None => (("no address is configured".to_owned(), ErrorKind::Invalid), NO_MAJORITY),
            Some(_) => (("none is registered".to_owned(), ErrorKind::Unavailable), "none has taken over yet"),
        };
        let open = async |host: &str, port: u16| {
            let (config, transport) = (&self.config, self.transport.as_ref());
            let opened = Link::open(host, port, self.login.clone(), config, transport, until).await.map(Arc::new);
            let link = opened.map_err(|error| (types::sentence(&error), error.kind()))?;
            match self.members.admits(&link, until).await {
                Ok(true) => Ok(link),
                Ok(false) => Err((format!("{host}:{port} belongs to another cluster"), ErrorKind::Unavailable)),
                Err(status) => Err((format!("{host}:{port}: {}", status.message()), ErrorKind::Unavailable)),
            }
        };
        if let ([(host, port)], None) = (masters.as_slice(), &self.directory) {
            return open(host, *port).await;
        }
        let probe_timeout = self.config.polling_timeout.min(PROBE_TIMEOUT * (round + 1));
        let probe_deadline = until.min(Instant::now() + probe_timeout);
        let probe = async |host, port| (host, port, self.is_leader(host, port, probe_deadline).await);
        let mut probes: FuturesUnordered<_> = masters.iter().map(|(host, port)| probe(host, *port)).collect();
        // A refusal is final only if no master admits this client, because one may not have loaded a new CA yet.
        let (mut refusal, mut refusal_kind) = (None, ErrorKind::Unauthenticated);
        // The leader may be among these, for example at its connection limit. A standby must not hide its reason.
        let mut unavailable = Vec::new();
        while let Some((host, port, outcome)) = probes.next().await {
            match outcome {
                Ok(true) => match open(host, port).await {
                    Ok(link) => return Ok(link),
                    Err((why, kind)) if self.is_proxy_refused(kind) => return Err((why, kind)),
                    Err(error) => failure = error,
                },
                Ok(false) => {
                    failure = (format!("{host}:{port} is a standby; {hint}"), ErrorKind::Unavailable);
                    refusal_kind = ErrorKind::Unavailable;
                }
                Err((why, ErrorKind::Unauthenticated)) => refusal = Some(why),
                // A standby's response explains more than the silence of another master.
                Err((why, kind)) if kind.is_transient() && failure.0.ends_with(NO_MAJORITY) => unavailable.push(why),
                Err((why, kind)) if kind.is_transient() => {
                    unavailable.push(why.clone());
                    failure = (why, kind);
                }
                // Another program may have taken over the address of a former member.
                Err((why, _)) if masters.len() > self.config.masters.len() && self.directory.is_none() => {
                    failure = (why, ErrorKind::Unavailable);
                }
                Err(fatal) => return Err(fatal),
            }
        }
        unavailable.retain(|why| *why != failure.0);
        failure.0.extend(unavailable.iter().map(|why| format!("; {why}")));
        Err(refusal.map_or(failure, |why| (why, refusal_kind)))
    }

    /// Returns whether the master at this address is the leader. The probe names no user.
    async fn is_leader(&self, host: &str, port: u16, until: Instant) -> std::result::Result<bool, SearchError> {
        let unauthenticated = Identity { user: self.config.user.clone(), auth: AuthType::NoSasl, acting_as: None };
        let login = Login::from(unauthenticated).through(Dialer::to_masters(self.login.security()));
        let opened = Link::open(host, port, login, &self.config, self.transport.as_ref(), until).await;
        let link = opened.map_err(|error| (types::sentence(&error), error.kind()))?;
        match timeout_at(until, query_leadership(&link, until)).await {
            Ok(Ok(is_leader)) => Ok(is_leader),
            Ok(Err(status)) => Err((format!("{host}:{port}: {}", status.message()), kind_of(&status))),
            Err(_) => Err((format!("{host}:{port} does not respond"), ErrorKind::Unavailable)),
        }
    }
}

/// Runs `work`, but fails if the master stops responding to probes. That detects a hung or partitioned master whose
/// connection stays open.
async fn unless_silent<T>(
    link: &Link,
    work: impl Future<Output = std::result::Result<T, Status>>,
) -> std::result::Result<T, Status> {
    let watchdog = async {
        loop {
            tokio::time::sleep(PROBE_INTERVAL).await;
            let until = Instant::now() + PROBE_TIMEOUT;
            let probed = link::with_deadline(until, query_leadership(link, until)).await;
            if probed.is_err_and(|status| kind_of(&status) == ErrorKind::Timeout) {
                return rpc::transport_error(ErrorKind::Unavailable, format!("{} stopped responding", link.address()));
            }
        }
    };
    tokio::select! {
        biased;
        outcome = work => outcome,
        status = watchdog => Err(status),
    }
}

/// Sends the request by which official clients find the leader. A standby responds with NOT_FOUND.
async fn query_leadership(link: &Link, until: Instant) -> std::result::Result<bool, Status> {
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

/// The reason why a round found no leader, and an error kind that tells whether another round can succeed.
type SearchError = (String, ErrorKind);

#[cfg(test)]
mod tests;
