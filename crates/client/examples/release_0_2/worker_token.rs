//! The token that `FileSystem::resolve_access_key` takes, and the types in its signatures.

use rpc::{Cause, Challenge, Error, Proof, SessionKey, Side, Transcript, WorkerToken};
use std::fmt::Debug;
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use types::{ErrorKind, Secret};

structs! {
    Transcript: Clone, Eq, Debug {
        versions: (u32, u32), cluster: Vec<u8>, incarnation: u64, worker: Challenge, master: Challenge,
    }
}

enums! {
    Error: std::error::Error, From<tonic::Status> {
        BadListenAddress { address: String, source: io::Error },
        PortInUse { address: SocketAddr },
        NoPermission { address: SocketAddr },
        NotOurAddress { address: SocketAddr },
        Listen { address: SocketAddr, source: io::Error },
        StartThread { name: String, source: io::Error },
        BadAddress { address: String, source: Cause },
        Connect { address: String, source: Cause },
        Handshake { address: String, user: String, source: Box<tonic::Status> },
        HandshakeEnded { address: String },
        BadUser { user: String, why: &'static str },
        TooManyAddresses,
        Timeout { what: String },
        Answer(value: Box<tonic::Status>),
        KeyMissing { what: &'static str, path: PathBuf, hint: &'static str, source: io::Error },
        KeyExists { what: &'static str, path: PathBuf, source: io::Error },
        KeyNotPrivate { what: &'static str, path: PathBuf, mode: u32 },
        KeyDamaged { what: &'static str, path: PathBuf, why: String },
        KeyIo { verb: &'static str, what: &'static str, path: PathBuf, source: io::Error },
        Unsealable { context: String },
        BadProof(value: &'static str),
        BadProofLength { what: &'static str, bytes: usize, expected: usize },
        ChannelFileForeign { path: PathBuf },
        ChannelFile { verb: &'static str, path: PathBuf, source: io::Error },
    }
    Side: Copy, Eq, Debug { Worker, Master }
}

traits! {
    WorkerToken: Debug;
    SessionKey: Debug;
}

functions! {
    impl Error {
        fn kind(self: &Self) -> ErrorKind;
    }
    impl WorkerToken {
        fn load(path: &Path) -> Result<WorkerToken, Error>;
        fn create(self: &Self, path: &Path) -> Result<(), Error>;
        fn prove(self: &Self, side: Side, transcript: &Transcript) -> Proof;
        fn verify(self: &Self, side: Side, transcript: &Transcript, proof: &[u8]) -> Result<(), Error>;
        fn session(self: &Self, transcript: &Transcript) -> SessionKey;
        fn gateway_session(self: &Self, challenge: &[u8]) -> SessionKey;
    }
    impl Transcript {
        fn challenge() -> Challenge;
        fn read_challenge(bytes: &[u8]) -> Result<Challenge, Error>;
    }
    impl SessionKey {
        fn seal(self: &Self, plain: &[u8], context: &[u8]) -> Vec<u8>;
        fn open(self: &Self, sealed: &[u8], context: &[u8]) -> Result<Secret, Error>;
    }
}

aliases! {
    Challenge = [u8; 32];
    Proof = [u8; 32];
    Cause = Box<dyn std::error::Error + Send + Sync>;
}
