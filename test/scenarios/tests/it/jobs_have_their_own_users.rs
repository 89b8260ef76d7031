//! Root in an app's job is nobody special on its host, and files keep their owners.

use flynn_harness::ClusterOptions;
use flynn_scenarios::{Node, block_on, cluster, shell, with_volume};
use flynn_types::host::metadata;

#[test]
fn root_in_a_job_owns_its_files_and_nothing_of_the_host() {
    let cluster = cluster(ClusterOptions::default()).unwrap();
    let node = Node::of(cluster.host(0));
    let before = node.baseline().unwrap();
    let volume = block_on(node.api().create_volume("default", None)).unwrap();
    let run = |script: &str, is_system: bool| {
        let mut job = with_volume(shell(node.host, &format!("set -e; {script}")), &volume.id);
        job.config.volumes[0].target = "/srv/new/data".to_owned();
        job.metadata.insert(metadata::SYSTEM_APP.to_owned(), is_system.to_string());
        let (ended, output) = node.run_to_end(&job).unwrap();
        assert_eq!(ended.exit_status, Some(0), "{output:?} {:?}", ended.error);
        output.stdout.join(" ")
    };
    // Squashfs has id-mapped mounts from Linux 6.2.
    let release = node.host.output(["uname", "-r"]).unwrap();
    let version: Vec<u32> = release.split('.').take(2).map(|number| number.parse().unwrap()).collect();
    let root_on_host = "awk 'NR == 1 { print $2 }' /proc/self/uid_map";
    assert_eq!(run(root_on_host, false), if version >= vec![6, 2] { "1879048192" } else { "0" });
    assert_eq!(run(root_on_host, true), "0");

    let write =
        "cd /srv/new/data; touch root user big ../beside /dev/shm/x /bin/x; chown 1000:1000 user; chown 1000670000 big";
    run(&format!("{write}; echo >/dev/stdout"), false);
    let owners = "cd /srv/new/data; stat -c %u:%g / /bin/sh /dev /srv/new . root user big";
    for is_system in [false, true] {
        assert_eq!(run(owners, is_system), "0:0 0:0 0:0 0:0 0:0 0:0 1000:1000 1000670000:0");
    }
    let capabilities = run("grep -E '^Cap(Inh|Eff|Bnd)' /proc/self/status | cut -f 2", false);
    assert_eq!(capabilities, "0000000000000000 00000020a00005fb 00000020a00005fb");
    block_on(node.api().destroy_volume(&volume.id)).unwrap();
    node.wait_until_no_leaks(&before).unwrap();
    cluster.down().unwrap();
}
