//! The way from `flynn create` to an app with two databases, recorded in a pseudo-terminal.

use std::io::Read as _;
use std::process::Stdio;
use std::time::{Duration, Instant};

use flynn_scenarios::{Platform, User};

use crate::users_push_code::{Repository, assert_contains};

const SILENCE_THRESHOLD: Duration = Duration::from_secs(5);
const JOB_STATUS: &str = "Waiting for the job to finish (";
/// Runs until the table `status_seen` exists.
const WAITING_SQL: &str = "SET statement_timeout = '60s';
    DO $$ BEGIN
        WHILE NOT EXISTS (SELECT FROM pg_tables WHERE tablename = 'status_seen') LOOP PERFORM pg_sleep(0.1); END LOOP;
    END $$;
    SELECT count(*) FROM status_seen";

/// The cluster must have no database servers yet, because starting them is the longest wait.
pub(super) fn a_newcomer_gets_two_databases_with_one_deployment_and_no_silence(platform: &Platform, user: &User<'_>) {
    let blog = Repository::new(platform, user, "blog");
    blog.commit("index.html", "blog");

    let commands = "flynn create blog && git push flynn main && flynn resource add postgres redis";
    let screen = record(user, &format!("cd {} && {commands}", blog.dir().display()), |_| {});

    assert_eq!(screen.matches("Starting new jobs").count(), 1, "{screen}");
    // The status line needs a second of silence. A server may start sooner than that, but a deployment never ends so soon.
    let steps = ["Creating the postgres resource", "Checking that the new jobs stay up for 5 s", "Deploying blog ("];
    assert_contains(&screen, &steps);
    assert_contains(&blog.run("flynn exec web.1 printenv DATABASE_URL REDIS_URL"), &["postgres://", "redis://"]);

    std::fs::write(blog.dir().join("slow.sql"), WAITING_SQL).unwrap();
    let line = format!("cd {} && flynn pg psql -- -f slow.sql && flynn log -i", blog.dir().display());
    let mut is_waiting = true;
    let screen = record(user, &line, |screen| {
        if is_waiting && screen.contains(JOB_STATUS) {
            is_waiting = false;
            blog.run("flynn pg psql -- -c 'CREATE TABLE status_seen ()'");
        }
    });
    assert_contains(&screen, &[JOB_STATUS, "(1 row)"]);
    assert_contains(&screen.replace("\x1b[0m", ""), &["web.1  "]);

    blog.run("flynn delete -y --purge");
}

/// Returns all that a command line prints. Fails if the line fails, or is silent for too long.
/// `on_output` gets the screen whenever it has grown.
fn record(user: &User<'_>, line: &str, mut on_output: impl FnMut(&str)) -> String {
    let mut shell = user.in_terminal(line).unwrap().stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    let mut terminal = shell.stdout.take().unwrap();

    let mut screen = String::new();
    let mut longest_silence = (Duration::ZERO, 0);
    let mut buffer = [0; 4096];
    loop {
        let silent_since = Instant::now();
        let length = terminal.read(&mut buffer).unwrap();
        longest_silence = longest_silence.max((silent_since.elapsed(), screen.len()));
        if length == 0 {
            break;
        }
        screen += &String::from_utf8_lossy(&buffer[..length]);
        on_output(&screen);
    }

    assert!(shell.wait().unwrap().success(), "{screen}");
    let (silence, position) = longest_silence;
    assert!(silence <= SILENCE_THRESHOLD, "nothing appeared for {silence:?} after:\n{}", &screen[..position]);
    screen
}
