//! A mail server and a webhook receiver hear once of a problem and once of its end, whatever fails in between.

use std::collections::BTreeMap;

use flynn_harness::{ClusterOptions, Host, wait_until};
use flynn_scenarios::{CHANGE_TIMEOUT, Platform, User};

use crate::users_push_code::{Repository, assert_contains};

const RECEIVERS: &str = "test/cases/notification-receivers";

/// Starts the receivers on a host, and adds their channels. They run as long as the result exists.
pub(crate) fn start_receivers<'a>(host: Host<'a>, shop: &Repository<'_>, topics: &str) -> impl Sized + use<'a> {
    let ip = host.ip().to_string();
    shop.run(&format!(
        "openssl req -x509 -newkey rsa:2048 -nodes -keyout key.pem -out cert.pem -subj /CN=mail \
           -addext subjectAltName=IP:{ip} -addext basicConstraints=CA:FALSE
         echo the password | flynn notification configure --smtp-url smtp://{ip}:2587 --smtp-user flynn \
           --smtp-password-stdin --smtp-ca-cert cert.pem --from flynn@example.com
         flynn notification configure --allow-networks {ip}
         flynn notification add --topics {topics} email team@example.com
         flynn notification add --topics {topics} --json webhook http://{ip}:2580/ >channel.json"
    ));
    let vars =
        BTreeMap::from([("PYTHONPATH", flynn_test_support::install::notification_receivers().display().to_string())]);
    host.start_program(
        "receivers",
        &flynn_test_support::checkout::path(RECEIVERS),
        &[&ip, &shop.dir.display().to_string()],
        &vars,
    )
    .unwrap()
}

/// Waits until both receivers have this many messages, and checks them. `-` starts the title of a problem that has ended.
#[track_caller]
fn expect_messages(shop: &Repository<'_>, titles: &[&str]) {
    for (file, began, ended) in
        [("mails", "[demo.localhost]", "[demo.localhost] Resolved:"), ("webhooks", "problem.began", "problem.ended")]
    {
        let received = wait_until(CHANGE_TIMEOUT * 2, file, || {
            let text = std::fs::read_to_string(shop.dir.join(file)).unwrap_or_default();
            if text.matches('\n').count() >= titles.len() { Ok(text) } else { Err(text) }
        });
        let line = |title: &&str| {
            title.strip_prefix('-').map_or(format!("{began} {title}\n"), |title| format!("{ended} {title}\n"))
        };
        assert_eq!(received.unwrap(), titles.iter().map(line).collect::<String>());
    }
}

mod slow {
    use super::*;

    #[test]
    fn a_crash_and_its_end_are_reported_once_while_the_database_fails_over() {
        let platform = Platform::up(ClusterOptions { hosts: 3, ..ClusterOptions::default() }).unwrap();
        platform.wait_until_converged(CHANGE_TIMEOUT).unwrap();
        let primary = platform.host_of(&platform.database().unwrap().primary.unwrap());
        let (doomed, survivor) = (platform.cluster.host(primary), platform.cluster.host((primary + 1) % 3));
        platform.use_router_of((primary + 1) % 3);
        let user = User::on(&platform, survivor).unwrap();
        let shop = Repository::new(&platform, &user, "shop");
        shop.commit("Procfile", "worker: echo working; sleep ${LIFETIME:-1}; exit 3");
        shop.run("flynn create shop; git push flynn main; flynn deployment min-uptime 0");
        let _receivers = start_receivers(survivor, &shop, "app-crashing,host-down");

        shop.run("flynn scale --no-wait worker=1");
        expect_messages(&shop, &["shop is crashing"]);
        // A sender that dies between a message and its record may repeat the message.
        shop.run("while flynn notification | grep never; do sleep 0.1; done");

        doomed.kill().unwrap();
        let down = format!("{} is down", doomed.id());
        expect_messages(&shop, &["shop is crashing", &down]);
        for command in ["flynn metrics", "flynn log --grep working"] {
            assert_contains(&shop.run(command), &[&format!("did not answer: {}", doomed.id()), "worker"]);
        }

        shop.run("flynn env set LIFETIME=100000");
        expect_messages(&shop, &["shop is crashing", &down, "-shop is crashing"]);
    }

    #[test]
    fn failed_deploys_and_schedules_and_a_database_that_is_down_are_reported() {
        let platform = Platform::up(ClusterOptions::default()).unwrap();
        let user = User::at(&platform).unwrap();
        let shop = Repository::new(&platform, &user, "shop");
        shop.commit("notes", "nothing to build");
        let host = platform.cluster.host(0);
        let _receivers = start_receivers(host, &shop, "deploy-failed,schedule-failed,no-backup,database-down");
        let mut expected = Vec::new();
        let mut causes = |command: &str, title: &'static str| {
            shop.attempt(command);
            expected.push(title);
            expect_messages(&shop, &expected);
        };

        let age = "flynn -a controller pg psql -- -c \"UPDATE apps SET created_at = now() - interval '3 days'\"";
        shop.run(&format!("flynn create shop; {age}"));
        causes("flynn backup configure --schedule off", "There is no backup from the last 2 days");
        causes("git push flynn main", "The last deploy of shop failed");
        causes("flynn deploy example static", "-The last deploy of shop failed");
        causes("flynn cron add @yearly false; flynn cron run 1", "The scheduled job 1 of shop failed");
        causes("flynn cluster backup --file backup.tar", "-There is no backup from the last 2 days");

        let job = platform.database().unwrap().primary.unwrap().meta["FLYNN_JOB_ID"].clone();
        let init = flynn_scenarios::block_on(flynn_scenarios::Node::of(host).api().job(&job)).unwrap().pid.unwrap();
        let processes = format!("$(pgrep --ns {init} --nslist pid)");
        causes(&format!("kill -STOP {processes}"), "The database takes no writes");
        causes(&format!("kill -CONT {processes}"), "-The database takes no writes");
    }
}
