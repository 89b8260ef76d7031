//! Secrets in the database: a cluster that gets its key while it runs, with rows from the backup of another.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use flynn_controller::{Discovery, Mode};
use flynn_discoverd::{Admission, Config, Discoverd};
use flynn_keyring::Keyring;
use flynn_test_controller::Controller;
use flynn_types::discoverd::Instance;
use flynn_types::error::ApiError;
use flynn_types::secret::Secret;
use futures_util::future::BoxFuture;
use serde_json::{Value, json};
use sqlx::{Connection as _, PgConnection};
use tokio::net::TcpListener;

/// Stands for the daemon, which needs a network of its own.
#[derive(Debug, Default)]
struct KeySource(AtomicBool);

impl Admission for KeySource {
    fn is_member(&self, _: SocketAddr, _: IpAddr) -> bool {
        true
    }

    fn answer_join<'a>(&'a self, _: IpAddr, _: Option<String>, _: &'a [u8]) -> BoxFuture<'a, Result<Value, ApiError>> {
        Box::pin(async { Err(ApiError::syntax()) })
    }

    fn prepare_cluster(&self) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(async { Ok(()) })
    }

    fn database_key(&self) -> Option<Secret> {
        self.0.load(Ordering::Relaxed).then(|| Secret::new("2".repeat(64)))
    }
}

/// Returns the tables that have the text in any column.
async fn tables_with(sql: &mut PgConnection, text: &str) -> Vec<String> {
    let query = "SELECT tablename::text FROM pg_tables WHERE schemaname = 'public'
        AND strpos(query_to_xml(format('SELECT t::text FROM %I t', tablename), false, false, '')::text, $1) > 0 ORDER BY 1";
    sqlx::query_scalar(query).bind(text).fetch_all(sql).await.unwrap()
}

#[tokio::test]
async fn stored_secrets_are_encrypted_once_the_cluster_has_a_key() {
    let (directory, source) = (tempfile::tempdir().unwrap(), Arc::new(KeySource::default()));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let mut config = Config::new("h1", address, directory.path().join("raft.redb"), Vec::new());
    config.admission = Some(Arc::clone(&source) as _);
    let _discoverd = Discoverd::start(config, vec![listener]).await.unwrap();
    let client = flynn_discoverd_client::Client::from_list(&format!("http://{address}")).unwrap();

    let (database, former_key) = (Controller::database().await, "1".repeat(64));
    let sql = &mut PgConnection::connect_with(&database.options()).await.unwrap();
    let restored = Keyring { current: former_key.parse().ok(), others: Vec::new() }.encrypt("SECRET of a backup");
    sqlx::query("INSERT INTO former_keys VALUES ($1)").bind(&former_key).execute(&mut *sql).await.unwrap();
    // More rows than one page of the pass has.
    let releases = "WITH app AS (INSERT INTO apps (name, strategy) VALUES ('old', 'all-at-once') RETURNING app_id)
        INSERT INTO releases (app_id, env)
        SELECT app_id, jsonb_build_object('OLD', $1::text) FROM app, generate_series(1, 450)";
    sqlx::query(releases).bind(&restored).execute(&mut *sql).await.unwrap();
    let discovery = Discovery { client, instance: Instance::new("http", "127.0.0.1:1", Default::default()) };
    let controller = Controller::start_in(database, Mode::Cluster(discovery), |_| {}).await;

    let app = controller.app("shop").await;
    let processes = json!({"web": {"args": ["x"], "env": {"B": "SECRET of web"}}});
    let release = json!({"app_id": app.id, "env": {"A": "SECRET", "TEXT": restored}, "processes": processes});
    controller.post("/releases", &release).await.json::<Value>();
    let certified = rcgen::generate_simple_self_signed(["shop.test".to_owned()]).unwrap();
    let certificate = json!({"cert": certified.cert.pem(), "key": certified.signing_key.serialize_pem()});
    let route = json!({"type": "http", "domain": "shop.test", "service": "shop-web", "certificate": certificate});
    controller.post("/apps/shop/routes", &route).await.json::<Value>();
    let read = async || {
        let mut all = Vec::new();
        for path in ["/releases", "/apps/shop/routes", "/events?object_types=release,route"] {
            all.push(controller.get(path).await.json::<Value>());
        }
        all
    };
    let before = read().await;
    assert_eq!(before[0].to_string().matches("SECRET").count(), 452);
    assert_eq!(tables_with(sql, "SECRET").await, ["events", "releases"]);

    source.0.store(true, Ordering::Relaxed);
    let is_done = async {
        while sqlx::query("TABLE encrypted_with").fetch_optional(&mut *sql).await.unwrap().is_none() {
            tokio::time::sleep(std::time::Duration::from_millis(100)).await;
        }
    };
    tokio::time::timeout(flynn_test_support::timeout::seconds(60), is_done).await.unwrap();
    assert_eq!(read().await, before);
    controller.post("/releases", &release).await.json::<Value>();
    for text in ["SECRET", "PRIVATE KEY", &former_key, &restored] {
        assert_eq!(tables_with(sql, text).await, [""; 0], "{text}");
    }
}
