//! Parts of the everyday scenario in which a move is interrupted. A locked table keeps the move in its copy for that.

use flynn_scenarios::{Platform, seeded_rng};

use super::{psql, wait_for_output};
use crate::platforms_survive::{Victim, kill};
use crate::users_push_code::{Repository, assert_contains};

/// Returns the start of a command line that runs SQL in the app's database from another app, whose jobs a move does not wait for.
fn outside_psql(app: &str) -> String {
    format!("flynn -a controller pg psql -- -d \"$(flynn -a {app} env get DATABASE_URL)\" -Atc")
}

/// Takes the lock that a dump of the app's database has to wait for.
fn lock_table(shell: &Repository<'_>, app: &str) {
    let psql = outside_psql(app);
    shell.run(&format!("setsid {psql} 'BEGIN; LOCK fish; SELECT pg_sleep(600)' </dev/null >/dev/null 2>&1 &"));

    let sleepers = "SELECT count(*) FROM pg_stat_activity WHERE usename = user AND wait_event = $$PgSleep$$";
    wait_for_output(shell, &format!("{psql} '{sleepers}'"), "1");
}

fn unlock_table(shell: &Repository<'_>, app: &str) {
    let query =
        "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = user AND wait_event = $$PgSleep$$";
    assert_eq!(shell.run(&format!("{} '{query}'", outside_psql(app))), "t\n");
}

/// Starts a move, and kills the client once the app is stopped and the copy has begun.
fn start_move_and_kill_client(shell: &Repository<'_>, app: &str) {
    shell.run(&format!(
        "flynn -a {app} resource move postgres >../move 2>&1 & client=$!
        until flynn -a {app} operation | grep -q 'running.*Copy the data'; do
            kill -0 $client || {{ cat ../move; exit 1; }}; sleep 0.2
        done
        kill -9 $client"
    ));
    assert_contains(&shell.run(&format!("flynn -a {app} scale")), &["web=0"]);
}

fn database_url(shell: &Repository<'_>, app: &str) -> String {
    shell.run(&format!("flynn -a {app} env get DATABASE_URL"))
}

fn assert_serves(shell: &Repository<'_>, app: &str) {
    assert_contains(&shell.run(&format!("flynn -a {app} scale; flynn -a {app} ps")), &["web=1", " up "]);
    assert_eq!(psql(shell, app, "TABLE fish"), "cod");
}

/// Needs the locked table, for which the dump waits.
fn a_move_waits_for_a_dump_which_fails_if_it_is_killed(shell: &Repository<'_>, app: &str) {
    shell.run(&format!(
        "echo earlier >../fish.dump
        setsid sh -c 'flynn -a {app} pg dump -q -f ../fish.dump; echo status $?' </dev/null >../dump-output 2>&1 &"
    ));
    let waiters = "SELECT count(*) FROM pg_stat_activity WHERE usename = user AND wait_event_type = $$Lock$$";
    wait_for_output(shell, &format!("{} '{waiters}'", outside_psql(app)), "1");

    let refusal = shell.refused(&format!("flynn -a {app} resource move postgres"));
    assert!(!refusal.contains("scaling web"), "{refusal}");

    let advice = refusal.split('`').find_map(|quoted| quoted.strip_prefix("flynn kill ")).expect(&refusal);
    shell.run(&format!("flynn -a {app} kill {advice}"));
    wait_for_output(shell, "grep status ../dump-output", "status 143");
    assert_eq!(shell.run("cat ../fish.dump"), "earlier\n");
}

fn a_move_is_refused_while_a_collected_variable_leads_to_the_old_database(shell: &Repository<'_>, app: &str) {
    shell.run(&format!("flynn -a {app} env set --no-restart REPORTS_URL=\"$(flynn -a {app} env get DATABASE_URL)\""));

    assert_contains(
        &shell.refused(&format!("flynn -a {app} resource move postgres")),
        &["REPORTS_URL", "flynn env discard"],
    );

    shell.run(&format!("flynn -a {app} env discard"));
}

pub(super) fn a_move_is_undone_or_finished_without_its_client_and_its_controller(
    platform: &Platform,
    shell: &Repository<'_>,
    app: &str,
) {
    let (old_url, old_resources) = (database_url(shell, app), shell.run(&format!("flynn -a {app} resource")));
    a_move_is_refused_while_a_collected_variable_leads_to_the_old_database(shell, app);
    lock_table(shell, app);
    a_move_waits_for_a_dump_which_fails_if_it_is_killed(shell, app);

    start_move_and_kill_client(shell, app);
    for command in ["scale web=1", "env set A=1", "delete -y", "resource move redis", "resource detach postgres"] {
        assert_contains(&shell.refused(&format!("flynn -a {app} {command}")), &["Move postgres", "operation cancel"]);
    }
    assert_contains(&shell.run(&format!("flynn -a {app} operation cancel")), &["Move postgres: cancelled."]);
    assert_contains(&shell.run(&format!("flynn -a {app} scale")), &["web=1"]);
    assert_eq!(shell.run(&format!("flynn -a {app} resource")), old_resources);

    start_move_and_kill_client(shell, app);
    let followed = std::thread::scope(|scope| {
        let follower =
            scope.spawn(|| shell.run(&format!("flynn -a {app} operation follow >../follow 2>&1; cat ../follow")));
        wait_for_output(shell, "grep -c 'Copy the data' ../follow", "1");

        kill(platform, Victim::Job("controller", "web"), &mut seeded_rng("moves"));
        let term = "SELECT term FROM operations WHERE ended_at IS NULL";
        wait_for_output(shell, &format!("flynn -a controller pg psql -- -Atc '{term}'"), "2");
        unlock_table(shell, app);
        follower.join().unwrap()
    });

    assert_contains(&followed, &["==> Start the app", "The old copy stays", "Move postgres: succeeded."]);
    assert_ne!(database_url(shell, app), old_url);
    assert_serves(shell, app);
}

pub(super) fn the_old_copy_is_not_removed_after_going_back_to_it(shell: &Repository<'_>, app: &str) {
    let advice = shell.run(&format!("flynn -a {app} operation follow"));
    let removal = advice.split('`').find_map(|quoted| quoted.strip_prefix("flynn resource remove")).unwrap();
    let name = removal.split(' ').next_back().unwrap();

    shell.run(&format!("flynn -a {app} resource promote {name}"));

    let refusal = shell.refused(&format!("flynn -a {app} resource remove -y {removal}"));
    assert_contains(&refusal, &["is the main postgres resource"]);
}

/// Leaves a move with its app stopped, and with a lease as if its controller were still at work.
pub(super) fn freeze_a_move(shell: &Repository<'_>, app: &str) {
    lock_table(shell, app);
    start_move_and_kill_client(shell, app);

    let freeze = "UPDATE operations SET term = term + 1, leased_until = now() + '1 hour' WHERE ended_at IS NULL";
    psql(shell, "controller", freeze);
    unlock_table(shell, app);
}

pub(super) fn the_move_of_a_backup_is_undone(shell: &Repository<'_>, app: &str) {
    assert_contains(
        &shell.refused(&format!("flynn -a {app} operation follow")),
        &["was undone", "restored from a backup"],
    );
    assert_serves(shell, app);
}
