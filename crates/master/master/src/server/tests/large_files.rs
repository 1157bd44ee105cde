//! The status of a file with many cached blocks.

use super::*;

const BLOCKS: u64 = 16_000;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn status_locates_every_cached_block_while_the_registry_is_locked() {
    let dir = tempfile::tempdir().expect("a directory");
    let config = config(dir.path());
    let master = start(&config).await;
    let container = BlockId::from_wire(create_files(&master, "/top", None, 1).await[0].block.cast_signed());
    let container = container.expect("a block id").container();
    let cached: Vec<BlockId> = (1..BLOCKS).step_by(2).filter_map(|index| container.block(index)).collect();
    let reports = cached.iter().map(|block| BlockReport { resident_bytes: BLOCK_BYTES, ..report(*block) });
    Reporter::join(&master, &config.key_file, reports.collect()).await;

    let shared = master.handle.shared.clone();
    let mut status = shared.read_any(|read| meta::by_container(read, container)).expect("readable").expect("a file");
    let inode = Arc::make_mut(&mut status.spot.inode);
    let meta::Node::File(file) = &mut inode.node else { panic!("not a file") };
    file.length = BLOCKS * BLOCK_BYTES;
    let info = {
        let _registry = shared.registry.lock();
        master_service::file_info::file_info(&shared, &status)
    };
    let blocks = info.file_block_infos.iter().filter_map(|block| block.block_info.as_ref());
    let located = blocks.filter(|block| block.locations.len() == 1).map(|block| block.block_id());
    assert!(located.eq(cached.iter().map(|block| block.to_wire())));
    assert_eq!(info.in_goose_fs_percentage, Some(50));
    master.stop(Duration::ZERO).await.expect("a clean stop");
}
