//! Types everyday commands in a random order, and compares the cluster with a model after each one.
//!
//! A round has each command once. `script/test-everyday` sets the number of steps.

use flynn_harness::{ClusterOptions, wait_until};
use flynn_scenarios::{CHANGE_TIMEOUT, Platform, User, seeded_rng};
use rand::seq::SliceRandom as _;

use crate::users_push_code::{Repository, assert_contains};

pub(crate) const STEPS_VAR: &str = "FLYNN_TEST_STEPS";

#[derive(Clone, Copy, Debug)]
enum Step {
    Push,
    FailingPush,
    SetVariable,
    SetLimit,
    Scale,
    Rollback,
    Restart,
    Attach,
    Drain,
}

const ROUND: [Step; 9] = [
    Step::Push,
    Step::FailingPush,
    Step::SetVariable,
    Step::SetLimit,
    Step::Scale,
    Step::Rollback,
    Step::Restart,
    Step::Attach,
    Step::Drain,
];

/// A release with its code and its variable.
#[derive(Clone, Debug, Default)]
struct Version {
    release: String,
    page: usize,
    colour: usize,
}

/// The state that the user expects of the app.
#[derive(Debug, Default)]
struct Model {
    current: Version,
    previous: Version,
    jobs: usize,
    /// The files in the volumes of `web.1` and `web.2`.
    files: [Vec<String>; 2],
    database_url: String,
    has_shared_database: bool,
}

impl Model {
    fn apply(&mut self, shop: &Repository<'_>, step: Step, number: usize) {
        match step {
            Step::Push => {
                shop.commit("index.html", &number.to_string());
                let output = shop.run("git push flynn main; flynn release show");
                self.deployed(shop, &output).page = number;
            }
            Step::FailingPush => {
                shop.commit("Procfile", "web: exit 1\n");
                shop.refused("git push flynn main");
                shop.run("git reset --hard HEAD^");
            }
            Step::SetVariable => {
                self.deployed(shop, &shop.run(&format!("flynn env set COLOUR={number}"))).colour = number
            }
            Step::SetLimit => {
                self.deployed(shop, &shop.run(&format!("flynn limit set web max_fd={}", 5000 + number)));
            }
            Step::Scale => {
                self.jobs = 3 - self.jobs;
                shop.run(&format!("flynn scale web={}", self.jobs));
            }
            Step::Rollback => {
                std::mem::swap(&mut self.current, &mut self.previous);
                let expected = format!("rolled back to release {}", self.current.release);
                assert_contains(&shop.run("flynn release rollback -y"), &[&expected]);
            }
            Step::Restart => drop(shop.run("flynn restart web")),
            Step::Attach => {
                self.has_shared_database = !self.has_shared_database;
                let words = if self.has_shared_database { "attach owner --as" } else { "detach" };
                self.deployed(shop, &shop.run(&format!("flynn resource {words} SHARED")));
            }
            Step::Drain => {
                let host = shop.run("flynn volume --wide | grep web.1 | grep -o 'host[0-9]'");
                shop.run(&format!("flynn-host drain {0}; flynn-host drain --undo {0}", host.trim()));
            }
        }
    }

    /// Records the new release, which the command must have named in its `output`.
    fn deployed(&mut self, shop: &Repository<'_>, output: &str) -> &mut Version {
        self.previous = self.current.clone();
        shop.run("flynn release show | awk '/^ID:/ { print $2 }'").trim().clone_into(&mut self.current.release);
        assert_contains(output, &[&self.current.release]);
        &mut self.current
    }

    /// Asks each job what it sees, and adds a file to its volume.
    fn check(&mut self, shop: &Repository<'_>, number: usize) {
        let Version { release, page, colour } = &self.current;
        let shared = if self.has_shared_database { "shared" } else { "" };
        for (job, files) in (1..=self.jobs).zip(&mut self.files) {
            let file = format!("{job}-{number:06}");
            let seen = shop.run(&format!(
                "flynn exec web.{job} sh -c 'touch /data/{file}
                echo $FLYNN_RELEASE_ID $(cat index.html) $COLOUR $DATABASE_URL,${{SHARED_DATABASE_URL:+shared}} $(ls /data)'"
            ));
            files.push(file);
            let expected = format!("{release} {page} {colour} {},{shared} {}", self.database_url, files.join(" "));
            assert_eq!(seen.trim(), expected, "web.{job}");
        }
    }
}

#[test]
#[expect(clippy::print_stderr, reason = "shown when the test fails")]
fn volumes_and_databases_outlast_any_order_of_commands() {
    let steps = std::env::var(STEPS_VAR).map_or(ROUND.len(), |text| text.parse().unwrap());
    let mut random = seeded_rng("everyday_commands_lose_nothing");
    let platform = Platform::up(ClusterOptions { hosts: 3, ..ClusterOptions::default() }).unwrap();
    let user = User::at(&platform).unwrap();
    let shop = Repository::new(&platform, &user, "shop");
    shop.run("flynn create -r '' owner; flynn -a owner resource add postgres");
    shop.run("flynn create shop; flynn deployment min-uptime 0; flynn env set COLOUR=0; flynn volume add web /data");

    let mut model = Model { jobs: 1, ..Model::default() };
    model.apply(&shop, Step::Push, 0);
    model.deployed(&shop, &shop.run("flynn resource add postgres"));
    shop.run("flynn env get DATABASE_URL").trim().clone_into(&mut model.database_url);
    model.check(&shop, 0);

    let rounds = std::iter::repeat_with(|| {
        let mut round = ROUND;
        round.shuffle(&mut random);
        round
    });
    for (number, step) in (1..=steps).zip(rounds.flatten()) {
        eprintln!("step {number}: {step:?}");
        model.apply(&shop, step, number);
        // The controller learns of a job's state a moment after the scheduler.
        wait_until(CHANGE_TIMEOUT, "the jobs are up", || match shop.attempt("flynn ps -t web") {
            (true, jobs) if jobs.matches(" up ").count() == model.jobs => Ok(()),
            (_, jobs) => Err(jobs),
        })
        .unwrap();
        model.check(&shop, number);
        platform.wait_for_response("shop", &model.current.page.to_string(), CHANGE_TIMEOUT).unwrap();
    }
}
