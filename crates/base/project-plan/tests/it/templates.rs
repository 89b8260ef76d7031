//! Templates in the formats of Coolify and Dokploy.

use flynn_project_types::Entry;

use crate::project::Project;

#[test]
fn a_template_of_coolify_gets_its_address_and_generates_each_secret_once() {
    let mut project = Project::compose(
        "services:
  web:
    image: shop
    environment:
      - SERVICE_URL_SHOP_3000
      - BASE=$SERVICE_URL_SHOP
      - URL=$SERVICE_PASSWORD_DB@db/$DATABASE
  db:
    image: postgres
    volumes: ['data:/data']
    environment: [PASSWORD=$SERVICE_PASSWORD_DB, 'NAME=${DATABASE:-goods}']",
    );
    project.apply();

    let (web, db) = (project.app("web"), project.app("db"));
    assert_eq!((web.public, web.processes["app"].port, db.public), (true, Some(3000), false));
    assert_eq!(web.env["BASE"], "https://shop-web.example.com");
    assert_eq!((db.env["PASSWORD"].len(), &web.env["URL"]), (32, &format!("{}@db/goods", db.env["PASSWORD"])));
}

#[test]
fn a_template_of_dokploy_gets_its_variables_its_domain_and_its_files() {
    let mut project = Project::web("env_file: .env\n    volumes: [../files/app.ini:/app.ini, ../files/data:/data]");
    project.write(
        "template.toml",
        r#"variables = { host = "${domain}", key = "${password:20}" }
        [config]
        env = ["URL=http://${host}", "KEY=${key}"]
        domains = [{ serviceName = "web", port = 8000, host = "${host}" }]
        mounts = [{ filePath = "/app.ini", content = "${key} ${HOME}" }]"#,
    );
    project.apply();

    let web = project.app("web");
    assert_eq!((&*web.env["URL"], web.env["KEY"].len()), ("http://shop-web.example.com", 20));
    assert_eq!(web.files["/app.ini"].base64, Entry::file(format!("{} ${{HOME}}", web.env["KEY"])).base64);
    assert_eq!((web.processes["app"].port, web.processes["app"].volumes.len()), (Some(8000), 1));
}

#[test]
fn a_chosen_password_reaches_all_uses_of_a_dokploy_secret() {
    let mut project = Project::web("env_file: .env");
    project
        .write("template.toml", "variables.db = '${password}'\nconfig.env = ['URL=pg://a:${db}@db', 'PASSWORD=${db}']");
    project.variables.insert("PASSWORD".into(), "mine".into());

    assert_eq!(project.app("web").env["URL"], "pg://a:mine@db");
    assert_eq!(project.variables.len(), 1, "no other password is generated");
}

#[test]
fn a_dokploy_template_may_serve_a_path_by_another_service_but_cannot_strip_it() {
    let template = "variables.host = '${domain}'
config.domains = [
  { serviceName = 'api', port = 80, host = '${host}', path = '/api', stripPath = false },
  { serviceName = 'web', port = 80, host = '${host}' },
]";
    let mut project = Project::compose("services: {web: {image: a}, api: {image: b}}");
    project.write("template.toml", template);
    assert_eq!(project.app("api").domains[0].host, "shop-web.example.com");

    project.write("template.toml", template.replace("false", "true"));
    project.assert_refused("template.toml:3:70: stripPath is refused");
}
