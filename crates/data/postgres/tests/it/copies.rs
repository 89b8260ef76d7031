//! A tenant's dump is loaded into a tenant with other names.

use flynn_sirenia_client::Client;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use sqlx::{Connection as _, Executor as _, PgConnection};

use crate::rig::{Cluster, Node};

const PASSWORD: &str = "secret";
/// A line of the comment looks like a command of psql.
const POLICIES: &str = r#"CREATE TABLE "notes TO all" (text text);
    INSERT INTO "notes TO all" VALUES ('Käse'), ('hidden');
    ALTER TABLE "notes TO all" ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
    CREATE POLICY own ON "notes TO all" FOR SELECT TO CURRENT_USER USING (text = 'Käse');
    CREATE POLICY shared ON "notes TO all" AS RESTRICTIVE TO flynn, CURRENT_USER USING (true);
    CREATE POLICY stranger ON "notes TO all" TO stranger USING (true);
    COMMENT ON POLICY own ON "notes TO all" IS E'first\n\\quit'"#;
const SUMMARY: &str =
    "SELECT string_agg(concat_ws(' ', polname, polroles::regrole[], obj_description(oid, 'pg_policy')), '; '
    ORDER BY polname) FROM pg_policy";

async fn create(node: &Node, name: &str) -> PgConnection {
    Client::of(&node.instance).unwrap().tenant(name, name).ensure(PASSWORD).await.unwrap();
    PgConnection::connect_with(&node.options().username(name).password(PASSWORD).database(name)).await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_policies_of_a_copy_name_its_own_role() {
    let cluster = Cluster::new().await;
    let node = cluster.start(1, 1, true).await;
    node.wait_until_writable().await;
    let primary = Client::of(&node.instance).unwrap();
    node.connect().await.execute("CREATE ROLE stranger").await.unwrap();
    create(&node, "0old").await.execute(POLICIES).await.unwrap();
    let dump: Vec<_> = primary.tenant("0old", "0old").dump().await.unwrap().bytes.try_collect().await.unwrap();

    // The second copy finds neither of the former roles, as in another instance.
    for (name, stranger) in [("near", "stranger"), ("far", "postgres")] {
        let mut copy = create(&node, name).await;
        primary.tenant(name, name).load(PASSWORD, stream::iter(dump.clone()).map(Ok)).await.unwrap();

        let policies: String = sqlx::query_scalar(SUMMARY).fetch_one(&mut copy).await.unwrap();
        assert_eq!(policies, format!("own {{{name}}} first\n\\quit; shared {{flynn,{name}}}; stranger {{{stranger}}}"));
        let visible: Vec<String> = sqlx::query_scalar(r#"TABLE "notes TO all""#).fetch_all(&mut copy).await.unwrap();
        assert_eq!(visible, ["Käse"]);

        primary.tenant(name, name).remove().await.unwrap();
        primary.tenant("0old", "0old").remove().await.unwrap();
        node.connect().await.execute("DROP ROLE IF EXISTS stranger").await.unwrap();
    }
    node.stop().await;
}
