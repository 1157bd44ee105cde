//! The same table on a cluster that requires authentication, and the further checks that apply there.

use super::call::{Ports, Row, deadline, stranger};
use super::{Files, chmod, prepare, run, table};
use crate::group::support::{Group, TIMEOUT};
use crate::support::{BUCKET, Bucket, path};
use client::{CertificateFiles, FileSystem, MakeDirectory, Remove, Security, SecurityConfig};
use proto::grpc::block::CheckBlocksRequest;
use proto::grpc::block::block_worker_client::BlockWorkerClient;
use rpc::security::Dialer;
use rpc::{AuthType, Connection, Identity, Login};
use tempfile::TempDir;
use tonic::Code;
use types::{ErrorKind, Mode};

struct Secured {
    ports: Ports,
    admin: FileSystem,
    stranger: FileSystem,
    private: Files,
    public: Files,
    bucket: Bucket,
    _group: Group,
    dir: TempDir,
}

impl Secured {
    async fn start() -> Secured {
        let dir = tempfile::tempdir().expect("a directory");
        let (bucket, tls) = (Bucket::start(&dir.path().join("s3")), dir.path().join("tls"));
        let mut group = Group::format(dir.path(), &["goosefs.master.embedded.journal.election.timeout=5s"]);
        let option = format!("--dir={}", tls.display());
        group.run(&["cert", "init", &option]);
        group.run(&["cert", "issue", &option, "stranger"]);

        // The harness finds the leader through plain HTTP, which `require` ends.
        let site = tls.join("server-site.properties");
        let required = std::fs::read_to_string(&site).expect("readable");
        std::fs::write(&site, required.replace("mode=require", "mode=connect")).expect("written");
        group.set_site_file(&site);
        group.start_all();
        let connect = async |user: &str| {
            let (mut config, file) = (SecurityConfig::trusting(tls.join("ca.pem")), tls.join(format!("{user}.pem")));
            config.certificate = Some(CertificateFiles { certificate: file.clone(), key: file });
            let security = Security::new(config).expect("valid files");
            FileSystem::connect_secured(group.client_config(), None, &security).await.expect("connected")
        };
        let admin = connect("admin").await;
        let (private, public) = prepare(&admin, &bucket).await;
        let ports = Ports::of(&group);
        std::fs::write(&site, required).expect("written");
        for address in [&ports.master, &ports.worker] {
            let refuses = || async { Connection::open(address, stranger(), deadline()).await.is_err() };
            testkit::eventually_async(TIMEOUT, refuses).await;
        }
        Secured { stranger: connect("stranger").await, ports, admin, private, public, bucket, _group: group, dir }
    }

    async fn run(&self, logins: (Login, Login), select: fn(Row) -> Option<Row>) {
        let rows = table::rows(&self.private, &self.public, &self.bucket.namespace("other"), &self.ports);
        let rows = rows.into_iter().filter_map(select).collect();
        run(rows, &self.ports.with_logins(logins), &self.admin, &self.bucket).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_rpc_refuses_an_unauthenticated_caller_before_any_side_effect() {
    let cluster = Secured::start().await;
    let tls = Security::new(SecurityConfig::trusting(cluster.dir.path().join("tls/ca.pem"))).expect("a valid bundle");
    let plaintext = Security::default();
    for (security, auth) in [(&plaintext, AuthType::NoSasl), (&plaintext, AuthType::Simple), (&tls, AuthType::Simple)] {
        let claim = Login::from(Identity { user: "admin".to_owned(), auth, acting_as: None });
        let logins =
            (claim.clone().through(Dialer::to_masters(security)), claim.through(Dialer::to_workers(security, None)));
        cluster.run(logins, |row| Some(Row { expected: Code::Unauthenticated, ..row })).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_certificate_grants_no_permissions_of_another_user() {
    let cluster = Secured::start().await;
    let select =
        |row: Row| (row.expected == Code::PermissionDenied && !table::needs_only_a_credential(&row)).then_some(row);
    cluster.run(cluster.stranger.logins(), select).await;

    // Only a gateway's certificate may stand in for the cluster key.
    let resolved = cluster.admin.resolve_access_key("id", &rpc::WorkerToken::certified()).await;
    assert_eq!(resolved.expect_err("refused").kind(), ErrorKind::Denied);

    let block_ids = vec![table::first_block(&cluster.private.cached)];
    for (fs, visible) in [(&cluster.admin, 1), (&cluster.stranger, 0)] {
        let connection = Connection::open(&cluster.ports.worker, fs.logins().1, deadline()).await.expect("connected");
        let request = CheckBlocksRequest { block_ids: block_ids.clone() };
        let response = BlockWorkerClient::new(connection.service()).check_blocks(request).await.expect("checked");
        assert_eq!(response.get_ref().block_cached_bytes.len(), visible);
    }

    let lake = async |fs: &FileSystem| {
        let all = fs.namespaces().await.expect("listed");
        let lake = all.into_iter().find(|namespace| namespace.name == "lake").expect("it exists");
        (!lake.ufs_uri.is_empty(), !lake.properties.is_empty())
    };
    assert_eq!(lake(&cluster.stranger).await, (true, false));
    chmod(&cluster.admin, "/lake", 0o750).await;
    assert_eq!((lake(&cluster.admin).await, lake(&cluster.stranger).await), ((true, true), (false, false)));
    assert_eq!(cluster.stranger.status(&path("/lake")).await.expect("it exists").ufs_path, "");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_recursive_delete_needs_permission_for_every_directory() {
    let cluster = Secured::start().await;
    let Secured { admin, stranger, bucket, .. } = &cluster;
    let remove = async || {
        let options = Remove { recursive: true, unchecked: true, ..Remove::default() };
        stranger.remove(&path("/lake/shared"), options).await.map_err(|error| error.kind())
    };
    // Unlike the official protocol, the native one carries the sticky bit.
    let set_mode = async |mode| {
        let change = client::files::Change { mode: Some(Mode::new(mode)), ..Default::default() };
        admin.files().change(&path("/lake/shared/theirs"), change).await.expect("changed");
    };
    // An outside writer has created the tree, so the master has not loaded it.
    bucket.store.put(BUCKET, "shared/theirs/file", b"data").expect("put");
    chmod(admin, "/lake", 0o777).await;
    chmod(admin, "/lake/shared", 0o777).await;
    assert_eq!(remove().await, Err(ErrorKind::Denied));
    set_mode(0o1777).await;
    assert_eq!(remove().await, Err(ErrorKind::Denied));
    admin.status(&path("/lake/shared/theirs/file")).await.expect("the file remains");

    set_mode(0o777).await;
    admin.make_directory(&path("/lake/shared/empty"), MakeDirectory::default()).await.expect("created");
    assert_eq!(remove().await, Ok(()));
}
