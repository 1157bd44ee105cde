//! Secured connections, and the types in their signatures.

use bytes::Bytes;
use client::{
    CertificateFiles, ClientConfig, FileSystem, Security, SecurityConfig, SecurityError, TlsMode, TokenSource,
    ZooKeeper,
};
use proto::admin::ServerSecurity;
use proto::internal::KerberosProof;
use rpc::security::{ChannelBinding, LoginProof, Prover, Role, SecurityStatus};
use std::fmt::{Debug, Display};
use std::hash::Hash;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use types::{Sample, SampleKind, Secret, UnixMs};

structs! {
    CertificateFiles: Clone, Eq, Debug { certificate: PathBuf, key: PathBuf }
    Sample: Clone, PartialEq, Debug { kind: SampleKind, name: String, help: &'static str, value: f64 }
}

extensible_structs! {
    SecurityConfig: Clone, Eq, Default, Debug {
        mode: TlsMode, cluster: String, ca_file: PathBuf, certificate: Option<CertificateFiles>,
        token: Option<TokenSource>, role: Option<Role>, superusers: Vec<String>, plaintext_networks: Vec<_>,
    }
    SecurityStatus: Clone, Eq, Debug {
        mode: TlsMode, certificate_expires: Option<UnixMs>, authority_expires: Option<UnixMs>,
        reload_error: Option<String>, plaintext_connections: u64, refusals: u64,
    }
}

enums! {
    TlsMode: Copy, Ord, Default, Debug, Display { Off, Accept, Connect, Require }
    Role: Copy, Eq, Hash, Debug, Display { Master, Worker, Gateway, Mount, User }
    LoginProof: Clone, Eq, Hash, Debug { Token(value: Bytes), Ticket(value: Bytes), Kerberos(value: KerberosProof) }
    SampleKind: Copy, Eq, Debug { Counter, Gauge }
}

traits! {
    Security: Clone, Default, Debug;
    SecurityError: Clone, Eq, std::error::Error;
    TokenSource: Clone, Eq, Debug;
    Arc<dyn Prover>;
}

aliases! { ChannelBinding = [u8; 32]; }

functions! {
    impl FileSystem {
        async fn connect_secured(
            config: ClientConfig, zookeeper: Option<ZooKeeper>, security: &Security,
        ) -> client::Result<FileSystem>;
        fn lazy_secured(config: ClientConfig, zookeeper: Option<ZooKeeper>, security: &Security) -> FileSystem;
        fn security(self: &Self) -> &Security;
        fn logins(self: &Self) -> (rpc::Login, rpc::Login);
    }
    impl Security {
        fn new(config: SecurityConfig) -> Result<Security, SecurityError>;
        fn load(config: SecurityConfig) -> Result<Security, SecurityError>;
        fn update(self: &Self, config: SecurityConfig) -> Result<(), SecurityError>;
        fn watch(self: &Self, load: impl FnMut(TlsMode) -> Result<SecurityConfig, SecurityError> + Send + 'static);
        fn with_prover(self: &Self, prover: Arc<dyn Prover>) -> Security;
        fn config(self: &Self) -> SecurityConfig;
        fn mode(self: &Self) -> TlsMode;
        fn dials_tls(self: &Self) -> bool;
        fn is_required(self: &Self) -> bool;
        fn generation(self: &Self) -> u64;
        fn status(self: &Self) -> SecurityStatus;
    }
    impl SecurityConfig {
        fn trusting(ca_file: impl Into<PathBuf>) -> SecurityConfig;
    }
    impl SecurityError {
        fn new(reason: impl Display) -> SecurityError;
    }
    impl SecurityStatus {
        fn samples(self: &Self) -> Vec<Sample>;
        fn to_wire(self: &Self, addresses: &[SocketAddr]) -> ServerSecurity;
        fn warn_if_exposed(self: &Self, addresses: &[SocketAddr]);
    }
    impl Sample {
        fn new(kind: SampleKind, name: impl Into<String>, help: &'static str, value: u64) -> Sample;
        fn counter(name: impl Into<String>, help: &'static str, value: u64) -> Sample;
        fn gauge(name: impl Into<String>, help: &'static str, value: u64) -> Sample;
    }
    impl TlsMode {
        fn name(self: Self) -> &'static str;
        fn from_name(name: &str) -> Option<TlsMode>;
    }
    impl Role {
        fn name(self: Self) -> &'static str;
        fn from_name(name: &str) -> Option<Role>;
        fn dns_name(self: Self, cluster: &str) -> String;
    }
    impl dyn Prover {
        fn refused(self: &Self);
        fn generation(self: &Self) -> u64;
    }
}

/// Implements only the required method, so a new one needs a default.
struct FixedToken;

#[tonic::async_trait]
impl Prover for FixedToken {
    async fn prove(&self, _address: &str, _binding: ChannelBinding) -> Result<LoginProof, tonic::Status> {
        Ok(LoginProof::Token(Bytes::new()))
    }
}

fn allow_plaintext(config: &mut SecurityConfig, host: IpAddr) {
    config.plaintext_networks.push(host.into());
}

const _: fn(PathBuf) -> TokenSource = TokenSource::File;
const _: fn(Secret) -> TokenSource = TokenSource::Value;
const _: [TlsMode; 4] = TlsMode::ALL;
const _: [Role; 5] = Role::ALL;
