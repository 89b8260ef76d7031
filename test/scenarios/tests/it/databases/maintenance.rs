//! An app with databases does not notice the maintenance of its cluster.

mod slow {
    use flynn_scenarios::{DatabaseApp, Servers, User};

    use crate::databases::pool::wait_for_poolers;
    use crate::servers_are_installed::{FIRST, SECOND};

    #[test]
    #[expect(clippy::print_stderr, reason = "the pauses are a result")]
    fn an_operator_drains_every_host_and_updates_while_celery_and_the_pool_work() {
        let servers = Servers::boot(3).unwrap();
        let platform = &servers.platform;
        servers.release(FIRST).unwrap();
        for host in 0..platform.cluster.len() {
            servers.install(host, FIRST).unwrap();
        }
        servers.release(SECOND).unwrap();
        servers.bring_image(DatabaseApp::IMAGE).unwrap();
        servers.bootstrap().unwrap();
        let user = User::at(platform).unwrap();
        let app = DatabaseApp::start(platform, &user).unwrap();
        let first_poolers = wait_for_poolers(platform, "each host has a pooler", |jobs| jobs.len() == 3);

        let hosts = platform.cluster.hosts().map(|host| host.id());
        let drains = hosts.map(|host| format!("flynn-host drain {host}; flynn-host drain --undo {host}"));
        for line in drains.chain([format!("flynn-host update --tarball {SECOND}/flynn-{SECOND}.tar")]) {
            app.wait_until_whole().unwrap();
            let pauses = app.check_undisturbed_by(|| servers.run(0, &line).map(drop)).unwrap();
            eprintln!("{line}: {pauses:.1?}");
        }
        assert_eq!(servers.wait_for_one_version().unwrap(), SECOND);

        wait_for_poolers(platform, "old and new poolers run", |jobs| {
            jobs.len() == 6 && jobs.is_superset(&first_poolers)
        });
        app.run("flynn scale web=0").unwrap();
        wait_for_poolers(platform, "the old poolers exit", |jobs| jobs.len() == 3 && jobs.is_disjoint(&first_poolers));
        servers.platform.cluster.down().unwrap();
    }
}
