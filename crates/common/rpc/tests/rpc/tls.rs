//! TLS and logins over real sockets.

use crate::common::TIMEOUT;
use bytes::Bytes;
use futures::future::join_all;
use futures::stream::{self, StreamExt};
use parking_lot::Mutex;
use pki::{Authority, Request};
use proto::Calls;
use proto::admin::{ResolveAccessKeyRequest as Echo, ResolveAccessKeyResponse as Echoed};
use proto::internal::ReadBlock;
use rpc::security::*;
use rpc::wire::PIECE_BYTES;
use rpc::{
    AuthType, BlockConnection, Channels, Content, Groups, Identify, Identity, IdentityRules, Impersonation,
    LeaseClient, LeaseSocket, Login, NativeConnection, NativeService, Part, Routes, Running, Server, ServerConfig,
    SystemClock,
};
use std::io::Write;
use std::sync::Arc;
use std::time::Duration;
use tempfile::TempDir;
use tokio::io::AsyncWriteExt;
use tokio::time::{Instant, timeout};
use tonic::Status;
use types::{Clock, UnixMs};

const DAY: Duration = Duration::from_secs(86_400);
const PARTS: usize = 24;

struct Ca {
    authority: Authority,
    dir: TempDir,
}

impl Ca {
    fn new() -> Ca {
        let (ca, dir) = (
            Authority::generate("default", SystemClock.unix(), DAY).expect("a CA"),
            TempDir::new().expect("a directory"),
        );
        std::fs::write(dir.path().join("ca.pem"), &ca.certificate).expect("written");
        Ca { authority: Authority::load(ca.certificate.as_bytes(), &ca.key).expect("loaded"), dir }
    }

    fn config_at(&self, role: Role, name: &str, issued: UnixMs) -> SecurityConfig {
        let request = Request { cluster: "default", role, name, hosts: &[], lifetime: DAY };
        let (issued, file) = (self.authority.issue(&request, issued).expect("issued"), self.dir.path().join(name));
        std::fs::write(&file, [issued.certificate.as_bytes(), issued.key.expose()].concat()).expect("written");
        let mut config = SecurityConfig::trusting(self.dir.path().join("ca.pem"));
        config.certificate = Some(CertificateFiles { certificate: file.clone(), key: file });
        config.superusers = vec!["admin".to_owned()];
        config
    }

    fn security(&self, role: Role, name: &str) -> Security {
        Security::load(self.config_at(role, name, SystemClock.unix())).expect("valid files")
    }
}

/// Takes a ticket for the name of its user.
#[derive(Default)]
struct Registry {
    revoked: Mutex<Vec<String>>,
    refusals: Mutex<Vec<String>>,
}

#[tonic::async_trait]
impl Verifier for Registry {
    async fn verify(&self, proof: LoginProof, _: ChannelBinding) -> Result<Verified, Status> {
        let LoginProof::Ticket(user) = proof else { panic!("the client sent {proof:?}") };
        let (user, expires) = (String::from_utf8_lossy(&user).into_owned(), UnixMs(i64::MAX));
        let credential = Credential {
            kind: CredentialKind::Token,
            id: "1".into(),
            role: Role::User,
            name: user.clone(),
            groups: Vec::new(),
            expires,
        };
        Ok(Verified::Ticket { credential, user, asserts_groups: false })
    }

    async fn check(&self, credential: &Credential) -> Result<(), Status> {
        if self.revoked.lock().contains(&credential.name) { Err(Status::unauthenticated("revoked")) } else { Ok(()) }
    }

    fn audit(&self, refusal: Refusal) {
        self.refusals.lock().push(refusal.reason);
    }
}

struct AnnsTicket;

#[tonic::async_trait]
impl Prover for AnnsTicket {
    async fn prove(&self, _: &str, _: ChannelBinding) -> Result<LoginProof, Status> {
        Ok(LoginProof::Ticket("ann".into()))
    }
}

struct TestServer {
    address: String,
    socket: String,
    registry: Arc<Registry>,
    _running: Running,
}

fn data() -> Vec<u8> {
    (0..=250).cycle().take((1 << 20) - 5).collect()
}

fn serve(security: &Security, role: Role) -> TestServer {
    let (groups, registry) = (Groups::system(Arc::new(SystemClock)), Arc::new(Registry::default()));
    let superusers = Superusers { security: security.clone(), account: "root".into(), supergroup: "supergroup".into() };
    let impersonation = Impersonation::none().for_users("hive", "*").for_users("narrow", "ann");
    let clients = ClientRules { superusers, impersonation, groups: groups.clone() };
    let admits = if role == Role::Master { Admits::Clients(clients) } else { Admits::Tickets };
    let rules = IdentityRules { auth: AuthType::Simple, nosasl_user: "nobody".into(), strict_channel: false };

    let (mut file, data) = (tempfile::tempfile().expect("a file"), data());
    file.write_all(&data).expect("written");
    let crcs = data.chunks(PIECE_BYTES).map(rpc::crc32c).collect();
    let part = Part {
        data: Content::File { file: Arc::new(file), offset: 0, bytes: data.len() },
        crcs,
        is_last: false,
        is_hit: true,
    };
    let leases = LeaseSocket::bind(None).expect("a socket");
    let socket = leases.address().to_owned();
    let native = NativeService::new(Identify::new(rules, Channels::in_memory(), groups), Impersonation::none())
        .with_reads(move |_, _, _| stream::repeat(Ok(part.clone())).take(PARTS).boxed())
        .with_leases(leases, |_, _| async { vec![None] })
        .with(|request: tonic::Request<Echo>| async move {
            let user = rpc::caller(request.extensions())?.user.clone();
            Ok(Echoed { user, sealed_secret: request.into_inner().challenge }.into())
        });
    let server = Server::bind("127.0.0.1:0", ServerConfig::default()).expect("a port").with_native(native);
    let running = server
        .with_gate(Gate::new(security, admits, Some(registry.clone())))
        .serve(|_| Routes::new())
        .expect("started");
    TestServer { address: running.local_addr().to_string(), socket, registry, _running: running }
}

fn deadline() -> Instant {
    Instant::now() + TIMEOUT
}

/// Every client claims to be the superuser.
fn login(dialer: Dialer, acting_as: Option<&str>) -> Login {
    Login::from(Identity { user: "admin".into(), auth: AuthType::Simple, acting_as: acting_as.map(Into::into) })
        .through(dialer)
}

impl TestServer {
    async fn open(&self, login: Login) -> Result<NativeConnection, String> {
        let opened = NativeConnection::open(&self.address, login, deadline()).await;
        opened.map(|connection| connection.expect("supported")).map_err(|error| types::sentence(&error))
    }

    async fn user_of(&self, login: Login) -> Result<String, String> {
        Ok(self.open(login).await?.call(&Echo::default(), deadline()).await.expect("called").user)
    }

    async fn assert_refuses(&self, dialer: Dialer, cause: &str) {
        let error = self.user_of(login(dialer, None)).await.expect_err(cause);
        assert!(error.contains(cause), "{error}");
    }
}

#[tokio::test]
async fn the_credential_decides_whom_a_client_may_act_as() {
    let ca = Ca::new();
    let server = serve(&ca.security(Role::Master, "master"), Role::Master);
    for (role, name, acting_as, expected) in [
        (Role::User, "ann", None, Some("ann")),
        (Role::User, "ann", Some("bob"), None),
        (Role::User, "root", Some("bob"), None),
        (Role::User, "admin", Some("bob"), Some("bob")),
        (Role::User, "hive", Some("bob"), Some("bob")),
        (Role::User, "hive", Some("admin"), None),
        (Role::Gateway, "gateway", Some("bob"), Some("bob")),
        (Role::Gateway, "gateway", Some("admin"), None),
        (Role::Gateway, "admin", None, None),
        (Role::Mount, "mount", Some(CLUSTER_USER), None),
        (Role::Mount, "narrow", Some("ann"), Some("ann")),
        (Role::Mount, "narrow", Some("bob"), None),
        (Role::Master, "other", None, Some(CLUSTER_USER)),
    ] {
        let user = server.user_of(login(Dialer::to_masters(&ca.security(role, name)), acting_as)).await;
        assert_eq!(user.as_deref().ok(), expected, "{role} {name} as {acting_as:?}: {user:?}");
    }
}

#[tokio::test]
async fn each_bad_credential_is_explained_and_audited() {
    let (ca, other) = (Ca::new(), Ca::new());
    let server = serve(&ca.security(Role::Master, "master"), Role::Master);
    server.registry.revoked.lock().push("eve".into());
    let now = SystemClock.unix();
    let mut foreign = other.config_at(Role::User, "ann", now);
    foreign.ca_file = ca.dir.path().join("ca.pem");
    for (config, cause) in [
        (SecurityConfig::default(), "goosefs relay"),
        (SecurityConfig::trusting(&foreign.ca_file), "missing"),
        (ca.config_at(Role::User, "ann", UnixMs(now.0 - 2 * 86_400_000)), "expired"),
        (ca.config_at(Role::User, "eve", now), "revoked"),
        (ca.config_at(Role::Worker, "worker", now), "wrong role"),
        (foreign, "another cluster"),
        (other.config_at(Role::User, "bob", now), "another cluster"),
    ] {
        server.assert_refuses(Dialer::to_masters(&Security::load(config).expect("valid files")), cause).await;
        let audited = testkit::eventually_async(TIMEOUT, || async { server.registry.refusals.lock().pop() }).await;
        assert!(audited.contains(cause), "{audited}");
    }
}

#[tokio::test]
async fn a_client_refuses_a_plaintext_server_and_one_with_another_role() {
    let ca = Ca::new();
    let ann = Dialer::to_masters(&ca.security(Role::User, "ann"));
    serve(&Security::default(), Role::Master).assert_refuses(ann.clone(), "does not accept TLS").await;
    serve(&ca.security(Role::Worker, "worker"), Role::Master).assert_refuses(ann, "wrong role").await;
}

#[tokio::test]
async fn a_server_does_not_connect_to_a_revoked_peer() {
    let ca = Ca::new();
    let mut config = ca.config_at(Role::Worker, "own", SystemClock.unix());
    config.role = Some(Role::Worker);
    let security = Security::load(config).expect("valid files");
    let own = serve(&security, Role::Worker);
    let peer = serve(&ca.security(Role::Worker, "peer"), Role::Worker);
    let dialer = Dialer::to_workers(&security, Some(Arc::new(AnnsTicket)));
    assert_eq!(peer.user_of(login(dialer.clone(), None)).await.as_deref(), Ok("ann"));
    own.registry.revoked.lock().push("peer".to_owned());
    peer.assert_refuses(dialer, "was revoked").await;
}

#[tokio::test]
async fn a_ticket_is_valid_only_at_workers_and_only_for_its_user() {
    let ca = Ca::new();
    let (worker, admin) = (serve(&ca.security(Role::Worker, "worker"), Role::Worker), ca.security(Role::User, "admin"));
    let ticket = Dialer::to_workers(&admin, Some(Arc::new(AnnsTicket)));
    assert_eq!(worker.user_of(login(ticket.clone(), None)).await.as_deref(), Ok("ann"));
    assert!(worker.user_of(login(ticket.clone(), Some("bob"))).await.is_err());
    let in_groups = Login::in_groups(login(ticket.clone(), None).identity, &["staff".into()]).through(ticket);
    assert!(worker.user_of(in_groups).await.is_err());
    worker.assert_refuses(Dialer::to_workers(&admin, None), "only tickets").await;
    let master = serve(&ca.security(Role::Master, "master"), Role::Master);
    master.assert_refuses(Dialer::to_masters(&admin.with_prover(Arc::new(AnnsTicket))), "only at workers").await;
}

#[tokio::test]
async fn blocks_arrive_whole_and_the_local_socket_authenticates_both_ends() {
    let ca = Ca::new();
    let worker = serve(&ca.security(Role::Worker, "worker"), Role::Worker);
    let ann = login(Dialer::to_workers(&ca.security(Role::User, "ann"), Some(Arc::new(AnnsTicket))), None);
    let tcp = BlockConnection::open(&worker.address, &ann, deadline()).await.expect("connected").expect("supported");
    let local =
        BlockConnection::open_local(&tcp.local_socket().expect("offered"), &worker.address, &ann, deadline()).await;
    let expected = data();
    for mut connection in [tcp, local.expect("connected").expect("supported")] {
        connection.send_read(&ReadBlock { length: 64 << 20, ..ReadBlock::default() }).await.expect("sent");
        for _ in 0..PARTS {
            assert!(connection.next().await.expect("read").expect("a part") == expected);
        }
        assert_eq!(connection.next().await.expect("read"), None);
        assert!(connection.is_quiet());
    }
    let mut leases = LeaseClient::open(&worker.socket, &ann, deadline()).await.expect("connected");
    assert_eq!(leases.acquire(vec![1]).await.expect("a response").len(), 1);

    assert!(LeaseClient::open(&worker.socket, login(Dialer::default(), None), deadline()).await.is_err());
    for impostor in [Security::default(), Ca::new().security(Role::Worker, "worker")] {
        let impostor = serve(&impostor, Role::Worker);
        assert!(LeaseClient::open(&impostor.socket, &ann, deadline()).await.is_err());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn calls_that_overflow_the_socket_buffers_complete() {
    let ca = Ca::new();
    let server = serve(&ca.security(Role::Master, "master"), Role::Master);
    let connection =
        server.open(login(Dialer::to_masters(&ca.security(Role::User, "ann")), None)).await.expect("connected");
    let request = Echo { challenge: data().into(), sealed_id: Bytes::new() };
    for response in join_all((0..PARTS).map(|_| connection.call(&request, deadline()))).await {
        assert!(response.expect("called").sealed_secret == request.challenge);
    }
}

#[tokio::test]
async fn connections_end_with_their_credential_their_ca_or_the_plaintext_mode() {
    let (ca, next) = (Ca::new(), Ca::new());
    let mut config = ca.config_at(Role::Master, "master", SystemClock.unix());
    config.mode = TlsMode::Accept;
    let security = Security::load(config).expect("valid files");
    let server = serve(&security, Role::Master);
    let open = async |security| server.open(login(Dialer::to_masters(&security), None)).await.expect("connected");
    let (ann, eve) = (open(ca.security(Role::User, "ann")).await, open(ca.security(Role::User, "eve")).await);
    let plaintext = open(Security::default()).await;

    server.registry.revoked.lock().push("eve".into());
    timeout(TIMEOUT, eve.closed()).await.expect("closed");
    assert!(!ann.is_closed() && !plaintext.is_closed());
    assert_eq!(security.status().plaintext_connections, 1);

    security.update(next.config_at(Role::Master, "master", SystemClock.unix())).expect("valid files");
    timeout(TIMEOUT, join_all([ann.closed(), plaintext.closed()])).await.expect("closed");
}

#[tokio::test]
async fn a_damaged_certificate_file_keeps_the_previous_one_until_it_is_replaced() {
    let ca = Ca::new();
    let security = Security::new(ca.config_at(Role::Master, "master", SystemClock.unix())).expect("valid files");
    let (server, before) = (serve(&security, Role::Master), security.generation());
    std::fs::write(ca.dir.path().join("master"), "-----BEGIN CERTIFICATE-----\n").expect("written");
    assert!(testkit::eventually(TIMEOUT, || security.status().reload_error).contains("master"));
    assert!(server.user_of(login(Dialer::to_masters(&ca.security(Role::User, "ann")), None)).await.is_ok());
    ca.security(Role::Master, "master");
    testkit::eventually(TIMEOUT, || security.generation() != before && security.status().reload_error.is_none());
}

#[tokio::test]
async fn stalled_handshakes_do_not_lock_out_a_client() {
    let limit = rustix::process::getrlimit(rustix::process::Resource::Nofile);
    let raised = rustix::process::Rlimit { current: limit.maximum, ..limit };
    rustix::process::setrlimit(rustix::process::Resource::Nofile, raised).expect("the soft limit can be raised");
    let ca = Ca::new();
    let server = serve(&ca.security(Role::Master, "master"), Role::Master);
    let mut stalled = Vec::new();
    for _ in 0..700 {
        let mut socket = tokio::net::TcpStream::connect(&server.address).await.expect("connected");
        socket.write_all(&[0x16, 0x03, 0x01]).await.expect("sent");
        stalled.push(socket);
    }
    let ann = login(Dialer::to_masters(&ca.security(Role::User, "ann")), None);
    assert_eq!(server.user_of(ann).await.as_deref(), Ok("ann"));
}
