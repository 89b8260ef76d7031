//! The app `till` uses what 4c84dd0 has brought: a team, a token, four engines, and backups in a bucket.

use flynn_scenarios::{CHANGE_TIMEOUT, Platform, User, forward_port};
use flynn_test_buckets::{Bucket, CloudProvider};

use crate::databases::wait_for_output;
use crate::users_push_code::{Repository, assert_contains};

const PAGE: &str = "the till is open";
const MONGOSH: &str = "flynn mongodb mongo -- --quiet --eval";

pub(super) struct TeamApp<'a> {
    platform: &'a Platform,
    repository: Repository<'a>,
    backup_id: String,
}

impl<'a> TeamApp<'a> {
    /// Runs on the released cluster, and ends with a backup.
    pub(super) fn create(platform: &'a Platform, user: &'a User<'a>) -> Self {
        let repository = Repository::new(platform, user, "till");
        repository.commit("index.html", PAGE);
        repository.run(
            "flynn team create web; flynn create --team web till
             for provider in postgres mysql redis mongodb; do flynn resource add $provider; done
             git push flynn main; flynn token create --apps till ci >../till-token",
        );
        repository.run(
            "flynn pg psql -- -c 'CREATE TABLE sales AS SELECT 12'
             flynn mysql console -- -e 'CREATE TABLE stock AS SELECT 7 AS amount'; flynn redis redis-cli SET basket cod",
        );
        repository.run(&format!("{MONGOSH} 'db.receipts.insertOne({{total: 31}})'"));

        let bucket = Bucket::create(CloudProvider::S3, "backups");
        let address = forward_port(&platform.cluster.host(0), 0, bucket.port());
        repository.run(&format!(
            "export AWS_ACCESS_KEY_ID=id AWS_SECRET_ACCESS_KEY=secret S3_ENDPOINT=http://{address}
             flynn backup configure --destination s3://{}/production --key-file ../backup-key.txt
             flynn backup run",
            bucket.name
        ));
        let backup_id = repository.run("flynn backup | grep -w good | grep -Eom1 '[0-9-]{10}_[0-9]{6}-[0-9a-f]+'");

        Self { platform, repository, backup_id: backup_id.trim().to_owned() }
    }

    pub(super) fn check_after_update(&self) {
        self.wait_for_data();
        self.the_token_keeps_its_rights();
        self.passwords_rotate_and_the_app_sleeps();
        self.the_earlier_backup_restores();
    }

    fn wait_for_data(&self) {
        wait_for_output(&self.repository, "flynn pg psql -- -Atc 'TABLE sales'", "12");
        wait_for_output(&self.repository, "flynn mysql console -- -Ne 'SELECT * FROM stock'", "7");
        wait_for_output(&self.repository, "flynn redis redis-cli GET basket", "cod");
        wait_for_output(&self.repository, &format!("{MONGOSH} 'db.receipts.findOne().total'"), "31");
        self.platform.wait_for_response("till", PAGE, CHANGE_TIMEOUT).unwrap();
    }

    fn the_token_keeps_its_rights(&self) {
        assert_contains(&self.repository.run("flynn access"), &["belongs to the team web"]);
        for client in ["flynn", "../old-flynn"] {
            self.repository.run(&format!("FLYNN_TOKEN=$(cat ../till-token) {client} -a till ps"));
            self.repository.refused(&format!("FLYNN_TOKEN=$(cat ../till-token) {client} -a shop ps"));
        }
    }

    fn passwords_rotate_and_the_app_sleeps(&self) {
        for provider in ["postgres", "mysql", "redis", "mongodb"] {
            self.repository.run(&format!("flynn resource rotate --immediate {provider}"));
        }

        self.repository.run("flynn sleep after 1s");
        wait_for_output(&self.repository, "flynn ps 2>&1 | grep -o 'web is asleep'", "web is asleep");
        self.wait_for_data();
        self.repository.run("flynn sleep off");
    }

    fn the_earlier_backup_restores(&self) {
        self.repository.run(
            "flynn pg psql -- -c 'DROP TABLE sales'; flynn mysql console -- -e 'DROP TABLE stock'
             flynn redis redis-cli DEL basket",
        );
        self.repository.run(&format!("{MONGOSH} 'db.receipts.drop()'"));
        self.repository.run(&format!("flynn cluster restore -y --backup {} --app till", self.backup_id));
        self.wait_for_data();

        // The further restores of the scenario would otherwise load both generations of the databases.
        self.repository.run("flynn delete --yes --purge");
    }
}
