use std::fs;

use flynn_types::build::WORKSPACE;
use flynn_volume::{RootfsOptions, VolumeManager};

use crate::support::{Dir, MIB, MemoryStore, file_layer, job, names, no_source};

/// Runs a build that leaves its name in the workspace, and returns the name that it has found there.
async fn build(dir: &Dir, manager: &VolumeManager, app: &str, name: &str, mebibytes: u64) -> Option<String> {
    let layers = [manager.layer(&file_layer(dir, &[("base", b"")]), no_source()).await.unwrap()];
    let id = job(&format!("host1-{name}"));
    let options = RootfsOptions { workspace_of: Some(app.into()), ..RootfsOptions::default() };
    let root = manager.rootfs_with(&id, &layers, mebibytes * MIB, dir.join("root"), options).await.unwrap().path;

    fs::File::create_new(root.join("secret")).expect("only the workspace is kept");
    let found = fs::read_to_string(root.join(WORKSPACE).join("name")).ok();
    fs::create_dir_all(root.join(WORKSPACE)).unwrap();
    fs::write(root.join(WORKSPACE).join("name"), name).unwrap();

    manager.release_rootfs(&id).await.unwrap();
    manager.prune_workspaces();
    found
}

#[tokio::test]
async fn only_the_next_build_of_the_same_app_gets_a_workspace() {
    let dir = Dir::new();
    let manager = dir.manager(&MemoryStore::new()).await;

    assert_eq!(build(&dir, &manager, "shop", "1", 16).await, None);
    assert_eq!(build(&dir, &manager, "blog", "2", 16).await, None);
    assert_eq!(build(&dir, &manager, "shop", "3", 16).await.as_deref(), Some("1"));
    assert_eq!(build(&dir, &manager, "shop", "4", 32).await, None, "the app's limit has changed");

    manager.unmount_idle().await.unwrap();
    dir.wait_until_unmounted();
}

#[tokio::test]
async fn a_workspace_is_dropped_after_a_reboot_and_after_a_week() {
    let dir = Dir::new();
    let manager = dir.manager(&MemoryStore::new()).await;
    let workspaces = dir.join("volumes/scratch/workspaces");

    build(&dir, &manager, "shop", "1", 16).await;
    rustix::mount::unmount(workspaces.join("shop/disk"), rustix::mount::UnmountFlags::DETACH).unwrap();
    assert_eq!(build(&dir, &manager, "shop", "2", 16).await, None);

    fs::File::open(workspaces.join("shop/kind")).unwrap().set_modified(std::time::UNIX_EPOCH).unwrap();
    manager.prune_workspaces();
    assert!(names(&workspaces).is_empty());
}
