//! The official RPCs that translate between paths and under-store URIs.

use crate::files::world::{TIMEOUT, World};
use proto::grpc::file::{GetMountPointPRequest, ReverseResolvePRequest};
use rpc::{AuthType, Connection, Identity, MAX_RESPONSE_BYTES};
use tonic::Code;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn paths_and_store_uris_resolve_to_each_other() {
    let world = World::start().await;
    let (host, port) = &world.cluster.client_config().masters[0];
    let ann = Identity { user: "ann".into(), auth: AuthType::Simple, acting_as: None };
    let deadline = tokio::time::Instant::now() + TIMEOUT;
    let master = Connection::open(&format!("{host}:{port}"), &ann, deadline).await.expect("connected");
    let (disk, root) = (&world.disk.uri, format!("file://{}", world.cluster.root_store().display()));
    for (uri, expected) in [
        ("s3a://bucket/a/b", Ok("/s3/a/b")),
        ("s3://bucket", Ok("/s3")),
        (&format!("{disk}/a/"), Ok("/disk/a")),
        (&format!("{root}/a"), Ok("/a")),
        (&format!("{root}/s3/shadowed"), Err(Code::NotFound)),
        (&format!("{disk}2/a"), Err(Code::NotFound)),
        ("cosn://bucket/a", Err(Code::NotFound)),
        ("s3://bucket/../a", Err(Code::InvalidArgument)),
    ] {
        let response = master.call(ReverseResolvePRequest { ufs_uri: Some(uri.to_owned()) }, MAX_RESPONSE_BYTES).await;
        assert_eq!(response.as_ref().map(|it| it.goosefs_path()).map_err(|status| status.code()), expected, "{uri}");
    }
    for (path, uri) in [("/s3/missing", &world.s3.uri), ("/disk", disk), ("/s3x", &root)] {
        let response = master.call(GetMountPointPRequest { path: path.to_owned() }, MAX_RESPONSE_BYTES).await;
        assert_eq!(response.expect("found").mount_point_info.ufs_uri(), uri);
    }
}
