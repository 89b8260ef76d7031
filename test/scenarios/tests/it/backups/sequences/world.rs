//! Takes each step on a real cluster and in the model, and compares the two.

use std::time::Duration;

use flynn_harness::wait_until;
use flynn_scenarios::{Platform, User};
use rand::RngExt;

use super::model::{Database, ENGINES, Engine, Model, Numbers, Step};
use crate::backups::store::Store;
use crate::backups::{manual, note_time, wait_for_ranges};
use crate::databases::wait_for_output;
use crate::users_push_code::Repository;

/// After a power cut, a peer may have to take a new copy of its database.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(180);

pub(super) struct World<'a> {
    platform: &'a Platform,
    shell: Repository<'a>,
    /// The names of the database servers.
    instances: Vec<String>,
    pub(super) model: Model,
}

/// A line of `flynn resource`.
struct Attached {
    id: String,
    is_main: bool,
}

fn numbers(output: &str) -> Numbers {
    output.split_whitespace().map(|word| word.parse().expect(output)).collect()
}

impl<'a> World<'a> {
    /// Creates the app `shop` with a volume and a database of each engine, and the app `blog`, which has no data of its own.
    pub(super) fn create(platform: &'a Platform, user: &'a User<'a>, store: &Store) -> Self {
        let shell = Repository::new(platform, user, "shop");
        shell.commit("index.html", "shop");
        shell.run(
            "flynn create -r '' blog; flynn create shop; flynn deployment min-uptime 0; flynn volume add web /data
            flynn resource add postgres; flynn resource add mysql; git push -q flynn main",
        );
        let variables = flynn_types::engine::ENGINES.iter().map(|engine| engine.instance_variable);
        let answers = variables.map(|variable| shell.attempt(&format!("flynn env get {variable}")));
        let instances = answers.filter(|(is_set, _)| *is_set).map(|(_, name)| name.trim().to_owned()).collect();

        let mut world = Self { platform, shell, instances, model: Model { name: "shop".into(), ..Model::default() } };
        world.shell.run(&(store.credentials_for(platform) + &manual("Set a destination")));
        for engine in ENGINES {
            world.query(engine, "CREATE TABLE steps (n int PRIMARY KEY)");
            world.model.main.insert(engine, world.new_main(engine, Vec::new()));
            wait_for_ranges(&world.shell, engine.provider(), 1);
        }
        world.write_and_check(0);
        world
    }

    /// Runs a command line for the app under its present name.
    fn run(&self, line: &str) -> String {
        self.shell.run(&format!("export FLYNN_APP={}; {line}", self.model.name))
    }

    fn query(&self, engine: Engine, sql: &str) -> String {
        match engine {
            Engine::Postgres => self.run(&format!("flynn pg psql -- -qAtc '{sql}'")),
            Engine::Mysql => self.run(&format!("flynn mysql console -- -Ne '{sql}'")),
        }
    }

    fn attached(&self, engine: Engine) -> Vec<Attached> {
        let table = self.run("flynn resource --wide");
        let rows = table.lines().map(|line| line.split_whitespace().collect::<Vec<_>>());
        let of_engine = rows.filter(|cells| cells[2] == engine.provider());
        of_engine.map(|cells| Attached { id: cells[0].to_owned(), is_main: cells.last() == Some(&"true") }).collect()
    }

    fn new_main(&self, engine: Engine, rows: Numbers) -> Database {
        let main = self.attached(engine).into_iter().find(|it| it.is_main).expect("the app has a main database");
        Database { id: main.id, rows, ..Database::default() }
    }

    pub(super) fn take(&mut self, step: Step, number: usize, random: &mut impl RngExt) {
        match step {
            Step::BackUp => {
                self.shell.run("flynn backup run");
                self.model.back_up();
            }
            Step::NoteTime => self.model.note_time(&note_time(&self.shell)),
            Step::RestoreCopy(engine) => {
                let rows = self.model.main[&engine].saved_rows.clone().unwrap();
                self.replace(engine, "restore --replace", rows);
            }
            Step::RestoreTime(engine) => {
                let (time, rows) = self.model.main[&engine].moment.clone().unwrap();
                self.replace(engine, &format!("restore --replace --at {time}"), rows);
            }
            Step::Move(engine) => self.replace(engine, "move", self.model.main[&engine].rows.clone()),
            Step::RestoreVolume => {
                self.run("flynn volume restore --backup latest --replace web.1");
                self.model.files = self.model.saved_files.take().unwrap();
            }
            Step::RestoreApp => self.restore_app(),
            Step::Clone(engine) => self.clone_main(engine, number),
            Step::Promote(engine) => {
                let spare = self.model.spare.remove(&engine).unwrap();
                self.run(&format!("flynn resource promote {}", spare.id));
                self.model.switch_to(engine, spare);
            }
            Step::Share if self.model.shared.is_some() => self.stop_sharing(),
            Step::Share => {
                let id = self.model.main[&Engine::Postgres].id.clone();
                self.run(&format!("flynn -a blog resource attach {id}"));
                self.model.shared = Some(id);
            }
            Step::Rename => {
                self.run(&format!("flynn rename shop{number}"));
                self.model.name = format!("shop{number}");
            }
            Step::Delete => {
                self.run("flynn delete -y -r ''");
                self.model.is_deleted = true;
            }
            Step::Undelete => {
                self.run("flynn undelete $FLYNN_APP");
                self.model.is_deleted = false;
            }
            Step::Drain => {
                let host = self.platform.cluster.host(random.random_range(0..3)).id();
                self.run(&format!("flynn-host drain {host}; flynn-host drain --undo {host}"));
                self.wait_until_whole();
            }
            Step::PowerCut => {
                // The user's shell and the way to the bucket are on the first host.
                let host = self.platform.cluster.host(random.random_range(1..3));
                host.lose_power().unwrap();
                host.start().unwrap();
                self.wait_until_whole();
            }
        }
    }

    /// Runs a subcommand of `flynn resource` that switches the app to a new database, which must have these rows.
    fn replace(&mut self, engine: Engine, words: &str, rows: Numbers) {
        if engine == Engine::Postgres {
            self.stop_sharing();
        }
        self.run(&format!("flynn resource {words} {}", engine.provider()));
        self.model.switch_to(engine, self.new_main(engine, rows));
        self.remove_surplus(engine);
    }

    fn restore_app(&mut self) {
        let saved = self.model.saved_app.clone().unwrap();
        self.stop_sharing();
        self.run(&format!("flynn cluster restore -y --backup latest --app {}", saved.name));

        for (engine, rows) in saved.rows {
            self.model.switch_to(engine, self.new_main(engine, rows));
            self.remove_surplus(engine);
        }
        self.model.files = saved.files;
        self.model.saved_files = None;
    }

    fn clone_main(&mut self, engine: Engine, number: usize) {
        let main = self.model.main[&engine].clone();
        let earlier: Vec<_> = self.attached(engine).into_iter().map(|it| it.id).collect();
        self.run(&format!("flynn resource clone {} --as CLONE{number}", main.id));

        let clone = self.attached(engine).into_iter().find(|it| !earlier.contains(&it.id)).unwrap();
        self.model.spare.insert(engine, Database { id: clone.id, rows: main.rows, ..Database::default() });
        if self.model.shared_rows().is_none() {
            self.stop_sharing();
        }
        self.remove_surplus(engine);
    }

    fn stop_sharing(&mut self) {
        if let Some(id) = self.model.shared.take() {
            self.run(&format!("flynn -a blog resource detach {id}"));
        }
    }

    /// Purges the databases that the model has forgotten, so that a long run fills no disk.
    fn remove_surplus(&self, engine: Engine) {
        let spare = &self.model.spare[&engine].id;
        let others: Vec<_> = self.attached(engine).into_iter().filter(|it| !it.is_main).map(|it| it.id).collect();
        assert!(others.contains(spare), "{spare} is no longer attached");

        for id in others.iter().filter(|id| *id != spare) {
            self.run(&format!("flynn resource remove -y --purge {} {id}", engine.provider()));
        }
    }

    fn wait_until_whole(&self) {
        for name in &self.instances {
            wait_until(RECOVERY_TIMEOUT, name, || self.platform.check_instance(name)).unwrap();
        }
        self.platform.wait_until_converged(RECOVERY_TIMEOUT).unwrap();
    }

    /// Adds this number to the app's databases and to its volume, and compares all that the two apps see with the model.
    pub(super) fn write_and_check(&mut self, number: usize) {
        if !self.model.is_deleted {
            self.write_and_check_files(number);
            for engine in ENGINES {
                let seen =
                    self.query(engine, &format!("INSERT INTO steps VALUES ({number}); SELECT n FROM steps ORDER BY n"));
                let rows = &mut self.model.main.get_mut(&engine).unwrap().rows;
                rows.push(number);
                assert_eq!(numbers(&seen), *rows, "the rows in {engine:?}");
            }
        }

        if let Some(rows) = self.model.shared_rows() {
            let seen = self.run("flynn -a blog pg psql -- -qAtc 'SELECT n FROM steps ORDER BY n'");
            assert_eq!(numbers(&seen), *rows, "the rows that the other app sees");
        }
    }

    /// Also checks that the running job uses the databases that [`Self::query`] reaches.
    fn write_and_check_files(&mut self, number: usize) {
        let name = &self.model.name;
        self.platform.wait_for_response(name, "shop", RECOVERY_TIMEOUT).unwrap();
        // The controller learns of a job's state after the router. After a power cut, it may still list the lost job as up.
        wait_for_output(&self.shell, &format!("flynn -a {name} exec web.1 echo entered"), "entered");

        let seen = self.run(&format!(
            "flynn exec web.1 sh -c 'touch /data/{number}; sync /data/{number} /data; echo $PGDATABASE $MYSQL_DATABASE; ls /data | sort -n'"
        ));
        let (databases, files) = seen.split_once('\n').unwrap();
        self.model.files.push(number);
        assert_eq!(numbers(files), self.model.files, "the files");
        assert_eq!(databases, self.run("echo $(flynn env get PGDATABASE) $(flynn env get MYSQL_DATABASE)").trim());
    }
}
