//! The official RPCs for active sync, failed persists and the management of workers, which no official client library exposes.

use super::*;
use proto::grpc::file::file_system_master_client_service_server::FileSystemMasterClientService;
use proto::grpc::file::*;

fn request<T>(message: T) -> Request<T> {
    let mut request = Request::new(message);
    request.extensions_mut().insert(Arc::new(Principal::system()));
    request
}

async fn start_with_file_system(dir: &Path) -> (Master, Services) {
    let config = MasterConfig::for_tests().below(dir);
    let master = start(&config).await;
    let fs = master.services.clone();
    wait_until(&fs, async || fs.shared().check_feature(meta::Feature::SYNC_AND_TTL).is_ok()).await;
    (master, fs)
}

async fn wait_until(fs: &Services, condition: impl AsyncFn() -> bool) {
    let poll = async {
        while !condition().await {
            fs.handle.pause(Duration::ZERO).await.expect("the master leads");
        }
    };
    tokio::time::timeout(Duration::from_secs(60), poll).await.expect("the condition holds in time");
}

#[tokio::test(flavor = "multi_thread")]
async fn active_sync_resolves_inconsistent_paths() {
    let dir = tempfile::tempdir().unwrap();
    let (master, fs) = start_with_file_system(dir.path()).await;
    let path = || Some("/".to_owned());
    let check = async || {
        fs.check_consistency(request(CheckConsistencyPRequest { path: path(), options: None }))
            .await
            .unwrap()
            .into_inner()
            .inconsistent_paths
    };
    let points =
        async || fs.get_sync_path_list(request(GetSyncPathListPRequest {})).await.unwrap().into_inner().sync_paths;
    fs.list(&Principal::system(), &GfsPath::root(), master_fs::Freshness::Once).await.unwrap();
    std::fs::write(dir.path().join("ufs/new"), "x").unwrap();
    assert_eq!(check().await, ["/new"]);

    fs.start_sync(request(StartSyncPRequest { path: path(), options: None })).await.unwrap();
    wait_until(&fs, async || points().await[0].sync_status() == SyncPointStatus::InitiallySynced).await;
    assert!(check().await.is_empty());
    fs.stop_sync(request(StopSyncPRequest { path: path(), options: None })).await.unwrap();
    assert!(points().await.is_empty());
    master.stop(Duration::from_secs(10)).await.unwrap();
}

async fn park(fs: &Services, path: &str) {
    let (caller, path) = (Principal::system(), GfsPath::parse(path).expect("a valid path"));
    let submit = async |op| fs.submit(&caller, None, op).await.expect("accepted");
    let (mode, write_type) = (Mode::new(0o644), Some(WriteType::MustCache));
    submit(Op::CreateFile(CreateFile {
        path: path.clone(),
        block_bytes: BLOCK_BYTES,
        recursive: false,
        mode,
        write_type,
    }))
    .await;
    fs.complete_file(request(CompleteFilePRequest { path: Some(path.to_string()), ..Default::default() }))
        .await
        .expect("completed");
    let container = fs.status(&caller, &path, master_fs::Freshness::Never).await.expect("created").spot.inode.container;
    submit(Op::SchedulePersist(meta::SchedulePersist { path, after_ms: 3_600_000 })).await;
    let (attempt, retry_after_ms) = (types::Attempt(0), meta::FailPersist::PARK);
    submit(Op::FailPersist(meta::FailPersist { container, attempt, retry_after_ms, error: "conflict".into() })).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn failed_persists_are_counted_listed_in_pages_and_retried() {
    let dir = tempfile::tempdir().unwrap();
    let (master, fs) = start_with_file_system(dir.path()).await;
    let is_done = async || fs.check_persistence_done(request(Default::default())).await.unwrap().get_ref().done();
    let retry = async || fs.retry_failed_persistence(request(Default::default())).await.unwrap().get_ref().effective();
    assert!(is_done().await && !retry().await);
    for path in ["/a", "/b", "/c"] {
        park(&fs, path).await;
    }
    for (max_traverse_count, expected) in [(None, (3, true)), (Some(3), (3, true)), (Some(2), (2, false))] {
        let count = fs.count_failed_persistence(request(CountFailedPersistencePRequest { max_traverse_count }));
        let count = count.await.unwrap().into_inner();
        assert_eq!((count.traversed_count(), count.traverse_finished()), expected);
    }
    let list = |marker| {
        fs.list_failed_persistence(request(ListFailedPersistencePRequest { max_files_count: Some(2), marker }))
    };
    let first = list(None).await.unwrap().into_inner();
    let second = list(first.next_marker.clone()).await.unwrap().into_inner();
    assert!(first.truncated() && !second.truncated());
    assert_eq!([first.failed_files, second.failed_files].concat(), ["/a", "/b", "/c"]);
    assert_eq!(list(Some("x".into())).await.unwrap_err().code(), tonic::Code::InvalidArgument);

    assert!(!is_done().await && retry().await);
    let pending = fs.handle.read(|read| meta::persists(read, None, 10)).await.unwrap();
    assert!(pending.len() == 3 && pending.iter().all(|(_, persist)| !persist.is_parked()));
    master.stop(Duration::from_secs(10)).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn manage_worker_changes_the_list_that_clients_get() {
    use proto::grpc::block::worker_manager_master_client_service_server::WorkerManagerMasterClientService;
    use proto::grpc::block::{GetWorkerInfoListPOptions, ManageWorkerPRequest, UpdateAttributeParams};
    use proto::grpc::{ManageWorkerAction, WorkerNetAddress};

    let dir = tempfile::tempdir().unwrap();
    let config = config(dir.path());
    let master = start(&config).await;
    let services = master.services.clone();
    wait_until(&services, async || services.shared().check_feature(meta::Feature::WORKERS).is_ok()).await;
    let worker = Reporter::join(&master, &config.key_file, Vec::new()).await;
    let manager = master_service::worker_manager::WorkerManager::new(&services);
    let manage = async |action: ManageWorkerAction, forbid_write, virtual_node_num| {
        let address = Some(WorkerNetAddress { host: Some("worker".into()), rpc_port: Some(1), ..Default::default() });
        let update_attribute_params = Some(UpdateAttributeParams { forbid_write, virtual_node_num });
        let message = ManageWorkerPRequest { address, action: Some(action.into()), update_attribute_params };
        manager.manage_worker(request(message)).await.map(drop).map_err(|status| status.message().to_owned())
    };
    let listed = async || {
        let list = manager.get_worker_info_list(request(GetWorkerInfoListPOptions {})).await.unwrap().into_inner();
        (list.worker_infos[0].forbid_write(), list.worker_infos[0].virtual_node_num())
    };
    let drain = || services.shared().read_any(meta::worker_orders).unwrap().of(worker.id).drain;

    manage(ManageWorkerAction::UpdateAttribute, Some(true), Some(7)).await.unwrap();
    assert_eq!(listed().await, (true, 7));
    assert!(manage(ManageWorkerAction::UpdateAttribute, None, Some(10_001)).await.unwrap_err().contains("at most"));
    manage(ManageWorkerAction::UpdateAttribute, Some(false), Some(-1)).await.unwrap();
    assert_eq!(listed().await, (false, 100));

    manage(ManageWorkerAction::Isolate, None, None).await.unwrap();
    assert!(drain().is_some());
    assert_eq!(listed().await, (false, 100), "the last worker stays in use");
    assert!(manage(ManageWorkerAction::Delete, None, None).await.unwrap_err().contains("neither stopped nor lost"));
    manage(ManageWorkerAction::Activate, None, None).await.unwrap();
    assert_eq!(drain(), None);

    let stopped = meta::OrderChange::Shutdown(worker.epoch, meta::Shutdown::Stopped);
    let op = meta::Op::Worker(meta::WorkerOp::Change(worker.id, stopped));
    services.handle.submit(&Principal::system(), None, op).await.unwrap();
    manage(ManageWorkerAction::Delete, None, None).await.unwrap();
    assert!(services.shared().read_any(meta::workers).unwrap().is_empty());
}
