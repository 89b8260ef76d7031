//! The host to which a drain copies a volume dies during the copy.

mod slow {
    use flynn_harness::ClusterOptions;
    use flynn_scenarios::{CHANGE_TIMEOUT, Platform, Report, User};
    use serde_json::json;

    use crate::databases::wait_for_output;
    use crate::hosts_come_and_go::{DIARY, create_app};
    use crate::users_push_code::{Repository, assert_contains};

    /// Leaves the app `diary` on the second host, with a volume that can move only to the third one, and only slowly.
    fn prepare_a_slow_move(platform: &Platform, shell: &Repository<'_>) {
        create_app(platform, "diary", DIARY, json!([{"path": "/data"}]));
        shell.run("flynn-host tags set host2 shelf=true; flynn -a diary scale web=1,shelf=true");
        platform.wait_for_response("diary", "start", CHANGE_TIMEOUT).unwrap();
        shell.run("flynn-host tags set host3 shelf=true");

        // At this rate, the copy takes two minutes.
        shell.run("flynn -a diary exec web.1 -- dd if=/dev/urandom of=/data/ballast bs=1M count=240 </dev/null");
        let throttle = "tc qdisc replace dev eth0 root tbf rate 16mbit burst 128kb latency 20ms";
        platform.cluster.host(1).output(["sh", "-c", throttle]).unwrap();
    }

    #[test]
    fn an_app_returns_to_its_volume_when_the_target_of_a_drain_dies_and_moves_later() {
        let platform = Platform::up(ClusterOptions { hosts: 3, ..ClusterOptions::default() }).unwrap();
        let (source, target) = (platform.cluster.host(1), platform.cluster.host(2));
        let user = User::at(&platform).unwrap();
        let shell = Repository::new(&platform, &user, "operator");
        Report::wait_until_replicated(platform.cluster.host(0)).unwrap();
        prepare_a_slow_move(&platform, &shell);
        let original = shell.run("flynn -a diary volume --wide | awk '/ host2 / { print $1 }'");

        shell.run("flynn-host drain host2 >../drain 2>&1 </dev/null &");
        wait_for_output(&shell, "flynn -a diary volume --wide | grep -c ' host3 '", "1");
        let refusal = shell.refused(&format!("flynn -a diary volume attach {} web.1", original.trim()));
        assert_contains(&refusal, &["is moving to another host"]);
        target.kill().unwrap();

        platform.wait_for_response("diary", "start\nstart", CHANGE_TIMEOUT).unwrap();

        source.output(["tc", "qdisc", "delete", "dev", "eth0", "root"]).unwrap();
        shell.run("flynn-host drain --undo host2");
        target.start().unwrap();
        Report::wait_until_replicated(platform.cluster.host(0)).unwrap();

        assert_contains(&shell.run("flynn-host drain host2"), &["host2 is drained"]);
        platform.wait_for_response("diary", "start\nstart\nstart", CHANGE_TIMEOUT).unwrap();
        wait_for_output(&shell, "flynn -a diary volume --wide | grep -c ' host3 '", "1");
        platform.cluster.down().unwrap();
    }
}
