//! A developer who has read every password leaves, while the app serves requests.

use std::collections::BTreeSet;

use flynn_scenarios::{CHANGE_TIMEOUT, Credential, Platform, under_load};
use flynn_types::controller::{App, Release};
use http::{Method, StatusCode};
use serde_json::Value;

use super::{ask_job, start_app};
use crate::users_push_code::{Repository, assert_contains};

const URL_VARIABLES: [&str; 5] =
    ["DATABASE_URL", "DATABASE_CONNECTION_POOL_URL", "MYSQL_URL", "REDIS_URL", "MONGODB_URI"];

struct Shop<'a> {
    platform: &'a Platform,
    operator: &'a Repository<'a>,
    app: App,
    /// The addresses with the passwords that the developer has read.
    stolen: BTreeSet<String>,
}

/// `providers` are those that the app has besides `postgres`.
pub(super) fn a_developer_leaves(platform: &Platform, operator: &Repository<'_>, providers: &[&str]) {
    operator.run("flynn team create retail");
    let app = start_app(platform, operator, "retail", "shop");
    let mut shop = Shop { platform, operator, app, stolen: BTreeSet::new() };
    if !providers.is_empty() {
        shop.run(&format!("flynn resource add {}", providers.join(" ")));
    }
    if providers.contains(&"mysql") {
        shop.run("flynn mysql console -- -e 'CREATE TABLE orders AS SELECT 7 AS id'");
    }
    shop.run("flynn env set ORDERS=yes COPIED_URL=$(flynn env get DATABASE_URL)");

    let developer = platform.join("developer@example.com", "retail", "developer").unwrap();
    let token =
        Credential(shop.run(&developer.typing("flynn token create --actions all ci 2>/dev/null")).trim().to_owned());
    let release = shop.read_addresses(&token, providers.len() + 1);
    shop.read_without_writing(&developer, providers);
    shop.run("flynn create -r '' --team retail blog");
    let pipeline = shop.run("flynn token create --team retail --apps shop,blog pipeline 2>/dev/null");
    let pipeline = Credential(pipeline.trim().to_owned());
    shop.run("flynn cluster backup -q --file before.tar");

    // Rotations replace the app's own job, so another app keeps connections with the old passwords open.
    let hideout = start_app(platform, operator, "default", "hideout");
    let back_door = shop.grant_to("hideout", &developer);
    let postgres = shop.stolen.iter().filter(|url| url.starts_with("postgres")).chain([&back_door]).cloned().collect();
    assert_eq!(ask_job(platform, &hideout.id, "/hold", &postgres), postgres);

    let (output, load) = under_load(platform, "shop", || shop.run("flynn user remove --rotate developer@example.com"));

    assert!(load.failed.is_empty() && load.succeeded > 10, "{load:?}\n{output}");
    assert_contains(&output, &["shop", "DATABASE_URL"]);
    let review = shop.run("flynn user review developer@example.com");
    assert!(!review.contains("resource rotate"), "{review}");
    for credential in [&developer, &token] {
        let response = platform.api_as(credential, Method::GET, "/apps/shop", &Value::Null).unwrap();
        assert_eq!(response.status, StatusCode::UNAUTHORIZED);
    }
    assert_eq!(ask_job(platform, &hideout.id, "/held", &BTreeSet::new()), BTreeSet::new());
    assert_eq!(ask_job(platform, &hideout.id, "/probe", &postgres), BTreeSet::new());
    shop.check_only_new_passwords_work();
    if providers.contains(&"redis") {
        shop.a_job_does_not_outlast_the_password_of_its_redis();
    }

    for going_back in [
        &format!("flynn release rollback -y {}", release.id),
        "flynn delete -y; flynn undelete shop",
        "flynn cluster restore -q -y --file before.tar --app shop",
        "flynn delete -y --purge; flynn -a hideout delete -y --purge; until [ \"$(flynn undelete --json)\" = [] ]; do sleep 0.2; done
        flynn cluster restore -q -y --file before.tar --app shop",
    ] {
        shop.run(going_back);
        shop.check_only_new_passwords_work();

        let response = platform.api_as(&pipeline, Method::GET, "/apps/shop", &Value::Null).unwrap();
        assert_eq!(response.status, StatusCode::OK, "the team's token for the app, after {going_back}");
    }
    shop.run("flynn delete -y --purge; flynn -a blog delete -y --purge");
}

impl Shop<'_> {
    fn run(&self, line: &str) -> String {
        self.operator.run(&format!("export FLYNN_APP=shop; {line}"))
    }

    fn read_addresses(&mut self, reader: &Credential, database_count: usize) -> Release {
        let response = self.platform.api_as(reader, Method::GET, "/apps/shop/release", &Value::Null).unwrap();
        let release: Release = serde_json::from_slice(&response.body).unwrap();
        self.stolen.extend(URL_VARIABLES.iter().filter_map(|name| release.env.get(*name).cloned()));

        let pool_count = usize::from(release.env.contains_key("DATABASE_CONNECTION_POOL_URL"));
        assert_eq!(self.stolen.len(), database_count + pool_count, "{:?}", release.env);
        assert_eq!(ask_job(self.platform, &self.app.id, "/probe", &self.stolen), self.stolen);
        release
    }

    fn read_without_writing(&mut self, reader: &Credential, providers: &[&str]) {
        for provider in ["postgres"].iter().chain(providers).filter(|provider| **provider != "redis") {
            let url = self.run(
                &reader.typing(&format!("flynn resource read-only {provider} 2>advice || {{ cat advice; false; }}")),
            );
            let url = url.trim();
            let (user, password) = url.split(['/', '@']).nth(2).unwrap().split_once(':').unwrap();

            let (writing, refusal) = match *provider {
                "postgres" => (
                    format!("pg psql -- '{url}' -c 'SET default_transaction_read_only = off' -c 'DELETE FROM orders'"),
                    "permission denied",
                ),
                "mysql" => {
                    (format!("mysql console -- -u{user} -p{password} -e 'DELETE FROM orders'"), "command denied")
                }
                _ => (
                    format!("mongodb mongo -- --quiet --eval 'connect(\"{url}\").orders.insertOne({{}})'"),
                    "not authorized",
                ),
            };
            assert_contains(&self.operator.refused(&format!("flynn -a shop {writing}")), &[refusal]);
            if *provider == "postgres" {
                self.check_creates_nothing(url);
            }
            self.stolen.insert(url.to_owned());
        }
        assert_eq!(ask_job(self.platform, &self.app.id, "/probe", &self.stolen), self.stolen);
    }

    fn check_creates_nothing(&self, read_only_url: &str) {
        for statement in ["CREATE TABLE report ()", "CREATE TEMP TABLE report ()", "SELECT lo_create(0)"] {
            let line = format!("flynn -a shop pg psql -- '{read_only_url}' -c 'BEGIN READ WRITE; {statement}'");
            assert_contains(&self.operator.refused(&line), &["permission denied"]);
        }
        self.run("flynn pg psql -- -c 'CREATE TABLE report (); CREATE TEMP TABLE draft (); SELECT lo_create(0)'");
    }

    /// Its connection would stay open, because a Redis does not know which password a connection has used.
    fn a_job_does_not_outlast_the_password_of_its_redis(&self) {
        let job = self.run("flynn run --detached sleep 600");
        let job = job.trim();
        crate::databases::wait_for_output(self.operator, &format!("flynn -a shop ps | grep -c '{job}.* up '"), "1");

        let output = self.run("flynn resource rotate --immediate -y redis");

        assert_contains(&output, &["had an earlier password, and were stopped", job]);
        crate::databases::wait_for_output(self.operator, &format!("flynn -a shop ps | grep -c {job} || true"), "0");
    }

    /// Opens the database to the user of another app, and returns the address with which that user gets in.
    fn grant_to(&self, app: &str, developer: &Credential) -> String {
        let [url, user, database] =
            [&format!("-a {app} env get DATABASE_URL"), &format!("-a {app} env get PGUSER"), "env get PGDATABASE"]
                .map(|words| self.run(&format!("flynn {words}")).trim().to_owned());
        let grants = format!(r#"GRANT CONNECT ON DATABASE "{database}" TO "{user}"; GRANT ALL ON orders TO "{user}""#);
        self.run(&developer.typing(&format!("flynn pg psql -- -c '{grants}'")));

        format!("{}/{database}", url.rsplit_once('/').unwrap().0)
    }

    /// Tries the old passwords from the app's own job, which the firewall lets reach every one of its servers.
    fn check_only_new_passwords_work(&self) {
        self.platform.wait_for_response("shop", r#""orders""#, CHANGE_TIMEOUT).unwrap();
        let app = self.platform.call(Method::GET, "/apps/shop", Value::Null).unwrap();
        let app_id = app["id"].as_str().unwrap();
        assert_eq!(ask_job(self.platform, app_id, "/probe", &self.stolen), BTreeSet::new());

        let copied = BTreeSet::from([self.run("flynn env get COPIED_URL").trim().to_owned()]);
        assert_eq!(ask_job(self.platform, app_id, "/probe", &copied), copied);
    }
}
