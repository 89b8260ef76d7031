//! The keys of Compose files.

use flynn_project_file::{Command, DATABASE_MARK};

use crate::project::Project;

#[test]
fn a_key_that_cannot_work_is_refused_with_its_line_and_column() {
    for (line, refusal) in [
        ("privileged: true", "4:5: privileged is refused"),
        ("network_mode: host", "4:5: network_mode is refused"),
        ("volumes: [/var/run/docker.sock:/sock]", "4:15: the Docker socket is refused"),
        ("volumes: [/etc:/host]", "4:15: /etc is refused"),
        ("volumes: [dtaa:/data]", "4:15: the volume dtaa is not listed"),
        ("volumes: [./nginx.conf:/etc/nginx.conf]", "4:15: ./nginx.conf does not exist"),
        ("cap_add: [NET_ADMIN]", "4:15: cap_add is refused"),
        ("enviroment: [A=1]", "4:5: a service has no key enviroment"),
        ("depends_on: [db]", "4:18: web depends on db"),
        ("depends_on: [web]", "2:3: web: it can never start"),
        ("image: other", "4:5: the key image is already in line 3"),
    ] {
        Project::web(line).assert_refused(&format!("compose.yaml:{refusal}"));
    }
}

#[test]
fn a_file_with_fewer_spaces_than_yaml_demands_is_read_as_docker_reads_it() {
    for (loose, strict) in [
        ("command: [\n    \"a\",\n    b\n    ]", "command: [a, b]"),
        ("command: [\r    a,\r\n    b\r    ]", "command: [a, b]"),
        ("command: [\n  ä,\n\"b\"\n]", "command: [ä, b]"),
        ("environment: {\nA: b,\n  C: d\n}", "environment: {A: b, C: d}"),
        ("command: \"echo \\\"a\\\"\n    b\nc\"", "command: echo \"a\" b c"),
        ("command: 'echo ''a''\n  b'", "command: echo 'a' b"),
        ("environment:\n      Ä:\tb", "environment: {Ä: b}"),
        ("command: \"ä\"# a comment", "command: ä"),
    ] {
        assert_eq!(Project::web(loose).app("web"), Project::web(strict).app("web"), "{loose}");
    }

    Project::web("command: [a,\n    user: b").assert_refused("not valid YAML");
    for later in ["user: b", "ports: [\"80:80\"]", "user: \"#b\""] {
        Project::web(&format!("command: \"a\n    {later}")).assert_refused("4:14: this is not valid YAML");
    }
}

#[test]
fn a_key_without_effect_is_reported() {
    for line in [
        "logging: {driver: none}",
        "deploy: {mode: global}",
        "volumes: [/etc/localtime:/etc/localtime]",
        "ports: [53/sctp]",
    ] {
        let (reading, _) = Project::web(line).read();
        assert_eq!((reading.refusals.len(), reading.notes.len(), reading.notes[0].line), (0, 1, 4), "{line}");
    }
}

#[test]
fn variables_come_from_the_project_and_from_dotenv_but_never_from_the_server() {
    for (written, expected) in [
        ("$PATH", ""),
        ("${EMPTY:-a} ${EMPTY-b} ${UNSET-c}", "a  c"),
        ("${UNSET:-${HOST:+yes}} $$HOST $1", "yes $HOST $1"),
        ("$URL $LITERAL $CHOSEN", "db/x $HOST project"),
    ] {
        let mut project = Project::web(&format!("environment: {{A: '{written}'}}"));
        project.write(".env", "EMPTY=\nexport HOST=db # why\nURL=\"${HOST}/x\"\nLITERAL='$HOST'\nCHOSEN=file");
        project.variables.insert("CHOSEN".into(), "project".into());
        assert_eq!(project.app("web").env["A"], expected, "{written}");
    }
}

#[test]
fn a_password_that_a_person_sets_reaches_the_services_that_read_dotenv_whole() {
    let mut project = Project::web("env_file: [.env, other.env]");
    project.write(".env", "PASSWORD=example");
    project.write("other.env", "MODE=other");
    project.variables.extend([("PASSWORD".into(), "chosen".into()), ("MODE".into(), "chosen".into())]);

    let env = project.app("web").env;
    assert_eq!((&*env["PASSWORD"], &*env["MODE"]), ("chosen", "other"));
}

#[test]
fn the_plan_names_what_would_work_otherwise_with_docker() {
    let mut project = Project::web("volumes: ['./data:/backup', './data/uploads:/uploads', './database:/db']");
    project.write(".env", "COMPOSE_PROJECT_NAME=test\nCOMPOSE_FILE=compose.yaml:live.yaml");

    let (reading, _) = project.read();
    for part in ["become separate volumes", "this is the project shop", "Flynn reads compose.yaml,"] {
        assert_eq!(
            reading.notes.iter().filter(|note| note.text.contains(part)).count(),
            1,
            "{part}: {:?}",
            reading.notes
        );
    }
}

#[test]
fn a_file_from_windows_reads_like_a_clean_one() {
    let text = "services:\n  web:\n    image: shop\n    command: |\n      echo grüß\n";
    let windows = format!("\u{feff}{}", text.replace('\n', "\r\n"));
    let utf16: Vec<_> = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
    for bytes in [windows.into_bytes(), utf16] {
        assert_eq!(Project::with("compose.yaml", bytes).app("web"), Project::compose(text).app("web"));
    }
}

#[test]
fn an_override_file_adds_replaces_and_resets() {
    let mut project = Project::compose(
        "services: {web: {image: a, command: [one], environment: [A=1, B=1], ports: ['80'], volumes: ['old:/data']}}\nvolumes: {old: }",
    );
    project.write(
        "compose.override.yaml",
        "services: {web: {command: [two], environment: {B: 2}, ports: !reset [], volumes: ['new:/data']}}\nvolumes: {new: }",
    );

    let app = project.app("web");
    assert_eq!((&*app.env["A"], &*app.env["B"], app.public), ("1", "2", false));
    assert_eq!(app.processes["app"].command, Some(Command::Words(vec!["two".into()])));
    assert_eq!(app.processes["app"].volumes["/data"].name, "new");
}

#[test]
fn a_port_for_development_becomes_public_only_after_a_question() {
    for (image, ports, id) in [
        ("postgres", "5432:5432", "one:5432"),
        ("elasticsearch", "9200:9200", "one:9200"),
        ("adminer", "8080:8080", "one:8080"),
        ("shop", "127.0.0.1:3000:3000", "one:3000"),
    ] {
        let mut project = Project::compose(&format!("services: {{one: {{image: {image}, ports: ['{ports}']}}}}"));
        assert!(!project.plan().publishes(), "{image}");
        assert_eq!(project.read().0.questions[0].id, id);

        project.approved.insert(id.into());
        assert!(project.plan().publishes(), "{image}");
    }
    assert!(Project::web("ports: ['8000:80']").plan().publishes());
}

#[test]
fn a_udp_port_needs_an_approval_of_its_own() {
    let mut project = Project::web("ports: [53:53, 53:53/udp, 80:80, {target: 80, protocol: udp}]");
    project.approved.insert("web:53".into());
    let questions: Vec<_> = project.read().0.questions.into_iter().map(|question| question.id).collect();
    assert_eq!(questions, ["web:53/udp", "web:80/udp"]);

    project.approved = ["web:53/udp".into()].into();
    let app = project.app("web");
    assert_eq!((app.tcp_ports, app.udp_ports), ([].into(), [53].into()));
}

#[test]
fn one_line_replaces_a_stock_database_and_redirects_its_users() {
    let mut project = Project::compose(
        "services:
  postgres: {image: 'postgres:17-alpine', environment: [POSTGRES_PASSWORD=pw, POSTGRES_DB=shop], x-flynn: {managed: true}}
  web:
    image: shop
    depends_on: [postgres]
    environment: [URL=postgresql+psycopg://postgres:pw@postgres/shop, DB_HOST=postgres, DB_TYPE=postgres, DB_NAME=shop, SITE_NAME=shop]",
    );

    let app = project.app("web");
    let values: Vec<_> =
        app.env.values().map(|value| value.replace(DATABASE_MARK, "|").replace("|postgres.", "|")).collect();
    assert_eq!(
        values,
        ["|host|", "|database|", "postgres", "shop", "postgresql+psycopg://|user|:|password|@|host|:5432/|database|"]
    );
    assert_eq!((app.databases.len(), app.depends_on.len()), (1, 0));
}

/// A web service with these variables, beside a managed PostgreSQL named `db`.
fn user_of_a_managed_database(variables: &str) -> Project {
    let credentials = "environment: [POSTGRES_USER=app, POSTGRES_PASSWORD=s3cret]";
    Project::web(&format!(
        "environment: [{variables}]\n  db: {{image: postgres, {credentials}, x-flynn: {{managed: true}}}}"
    ))
}

#[test]
fn keycloak_and_nocodb_get_the_credentials_of_a_managed_database() {
    let mut project = user_of_a_managed_database(
        "KC_DB=postgres, 'KC_DB_URL=jdbc:postgresql://db/app?user=app&password=s3cret&ssl=false', 'NC_DB=pg://db?u=app&p=s3cret&d=app'",
    );

    let app = project.app("web");
    let values: Vec<_> = app.env.values().map(|value| value.replace(DATABASE_MARK, "")).collect();
    let expected = [
        "postgres",
        "jdbc:postgresql://db.host/db.database?user=db.user&password=db.password&ssl=false",
        "pg://db.user:db.password@db.host:5432/db.database?u=db.user&p=db.password&d=db.database",
    ];
    assert_eq!(values, expected);
    assert!(!format!("{:?}", project.read().0.notes).contains("former"));
}

#[test]
fn the_plan_names_the_variables_that_will_not_work_with_a_managed_database() {
    for (variables, note) in [
        ("'DSN=Host=db;Database=app'", "former host or password of db in DSN:"),
        ("'DSN=pgsql:host=db;dbname=app'", "former host or password of db in DSN:"),
        ("'DSN=user=app host=db'", "former host or password of db in DSN:"),
        ("\"DSN=host='db' dbname='app'\"", "former host or password of db in DSN:"),
        ("'DSN=Host = db; Database = app'", "former host or password of db in DSN:"),
        ("HOST=db, 'DSN=Password=\"s3cret\"'", "former host or password of db in DSN:"),
        ("'DSN=password=c2VjcmV0cw== host=db'", "former host or password of db in DSN:"),
        ("HOST=db, USER=app, PASSWORD=s3cret", "former host or password of db in PASSWORD:"),
        ("'MAIN=postgres://db/app', 'QUEUE=postgres://db/app_queue'", "which now are one: app, app_queue"),
    ] {
        let mut project = user_of_a_managed_database(variables);
        assert!(project.app("web").databases.contains("db"), "{variables}");
        let notes = format!("{:?}", project.read().0.notes);
        assert!(notes.contains(note) && !notes.contains("s3cret"), "{notes}");
    }
}

#[test]
fn a_service_that_has_only_the_password_learns_that_the_name_of_a_managed_database_is_gone() {
    let database = "{image: postgres, environment: [POSTGRES_PASSWORD=s3cret], x-flynn: {managed: true}}";
    let mut project = Project::web(&format!("depends_on: [db]\n    environment: [PASSWORD=s3cret]\n  db: {database}"));

    let notes = format!("{:?}", project.read().0.notes);

    assert!(notes.contains("that name no longer resolves"), "{notes}");
    assert!(notes.contains("former host or password of db in PASSWORD:"), "{notes}");
}

#[test]
fn a_list_may_close_right_below_its_key() {
    let spread = Project::web("command: [\n      a,\n      b\n    ]").app("web");
    assert_eq!(spread.processes["app"].command, Project::web("command: [a, b]").app("web").processes["app"].command);
}

#[test]
fn a_value_with_the_tag_of_a_string_is_text() {
    assert_eq!(Project::web("environment: {DRIVER: !!str null}").app("web").env["DRIVER"], "null");
}

#[test]
fn the_address_of_a_managed_redis_names_its_user_as_redis_cli_needs_it() {
    let mut project = Project::web(
        "environment: [URL=redis://cache/1]\n  cache: {image: 'http://mirror:5000/redis:7', x-flynn: {managed: true}}",
    );
    assert_eq!(
        project.app("web").env["URL"].replace(DATABASE_MARK, ""),
        "redis://default:cache.password@cache.host:6379/1"
    );
}
