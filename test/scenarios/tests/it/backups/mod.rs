//! A cluster backs itself up, and people recover from each kind of loss with the commands of the manual.

mod damage;
mod lost_cluster;
mod mistakes;
mod routes;
mod safe_restores;
mod sequences;
mod single_items;
mod store;
mod waiting_logs;

use flynn_scenarios::{CHANGE_TIMEOUT, Platform, User};

use crate::databases::psql;
use crate::users_push_code::Repository;

const PAGES: [&str; 2] = [
    include_str!("../../../../../docs/operations/backups.md"),
    include_str!("../../../../../docs/operations/restore-data.md"),
];
const SETTINGS: &str = r#"ALTER DATABASE :"DBNAME" SET search_path = "My App", public;
    ALTER DATABASE :"DBNAME" SET timezone = 'Europe/Berlin'; ALTER ROLE CURRENT_USER SET statement_timeout = '77s';"#;

/// After this, the rows break their table's constraint, which only a restore notices.
const UNRESTORABLE: &str = "CREATE FUNCTION fine() RETURNS bool RETURN true; CREATE TABLE odd (n int CHECK (fine()));
    INSERT INTO odd VALUES (1); CREATE OR REPLACE FUNCTION fine() RETURNS bool RETURN false";

/// Returns the commands below a heading of the manual. Its questions are answered with yes.
fn manual(heading: &str) -> String {
    let mut sections = PAGES.iter().flat_map(|page| page.split("\n## "));
    let blocks = flynn_documents::blocks(sections.find(|section| section.starts_with(heading)).expect(heading));
    blocks
        .into_iter()
        .map(|block| block.text.replace("flynn cluster restore", "echo yes | flynn cluster restore"))
        .collect()
}

/// Pushes the app `shop`, and gives it the rows and the files from 1 to 100.
fn shop<'a>(platform: &Platform, user: &'a User<'a>) -> Repository<'a> {
    let shop = Repository::new(platform, user, "shop");
    shop.commit("index.html", "shop");
    shop.run("flynn create shop; flynn deployment min-uptime 0; flynn volume add web /data; flynn resource add postgres; git push -q flynn main");
    platform.wait_for_response("shop", "shop", CHANGE_TIMEOUT).unwrap();

    psql(&shop, "shop", &format!(r#"{SETTINGS} CREATE SCHEMA "My App" CREATE TABLE orders (n int PRIMARY KEY)"#));
    write_numbers(&shop, 1, 100);
    shop
}

fn write_numbers(shop: &Repository<'_>, first: u32, last: u32) {
    psql(shop, "shop", &format!("INSERT INTO orders SELECT generate_series({first}, {last})"));
    shop.run(&format!("flynn -a shop exec web.1 sh -c 'for n in $(seq {first} {last}); do echo $n >/data/$n; done'"));
}

/// Checks that an app has exactly the rows up to this number, and the settings of its database.
#[track_caller]
fn assert_rows(shell: &Repository<'_>, app: &str, last: u32) {
    let found = psql(shell, app, "SELECT min(n), max(n), count(*) FROM orders; SHOW timezone; SHOW statement_timeout");
    assert_eq!(found, format!("1|{last}|{last}\nEurope/Berlin\n77s"));
}

/// Also checks that the app may still write its files.
#[track_caller]
fn assert_files(platform: &Platform, shell: &Repository<'_>, app: &str, last: u32) {
    platform.wait_for_response(app, "shop", CHANGE_TIMEOUT).unwrap();
    let expected: Vec<_> = (1..=last).map(|number| number.to_string()).collect();
    let line = format!("flynn -a {app} exec web.1 sh -c 'touch /data/1 && cat /data/*' | sort -n | xargs");
    crate::databases::wait_for_output(shell, &line, &expected.join(" "));
}

/// Returns a whole second that lies after everything so far, and before everything that follows.
fn note_time(shell: &Repository<'_>) -> String {
    shell.run("sleep 1; date -u +%FT%TZ; sleep 1").trim().to_owned()
}

fn wait_for_ranges(shell: &Repository<'_>, resource: &str, count: usize) {
    let line = format!("sleep 1; flynn -a shop resource info {resource} | grep -c Restorable");
    crate::databases::wait_for_output(shell, &line, &count.to_string());
}
