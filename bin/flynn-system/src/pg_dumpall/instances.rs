//! Adds the databases of all instances to a cluster backup, as rows of the controller's table `saved_dumps`.

use anyhow::{Context as _, ensure};
use flynn_database::{owners, saved_dumps};
use flynn_discoverd_client::Client as Discoverd;
use flynn_sirenia_client::Client as PeerClient;
use flynn_types::engine::TenantId;
use futures_util::TryStreamExt as _;
use sqlx::postgres::PgConnectOptions;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, Stdout};
use tokio_util::io::StreamReader;

const ROW_BYTES: u64 = 1 << 20;
const HAS_VOLUMES: &str = "SELECT EXISTS (SELECT FROM public.volumes JOIN public.apps a USING (app_id)
    WHERE state = 'created' AND NOT delete_on_stop AND a.deleted_at IS NULL AND a.meta->>'flynn-system-app' IS DISTINCT FROM 'true')";

/// Fails if any database cannot be dumped whole.
pub(super) async fn append(
    discovery: &Discoverd,
    server: &PgConnectOptions,
    output: &mut Stdout,
) -> anyhow::Result<()> {
    let Some(database) = owners::controller_database(discovery).await? else { return Ok(()) };
    let mut sql = flynn_database::connect(&server.clone().database(&database)).await?;
    if sqlx::query_scalar(HAS_VOLUMES).fetch_one(&mut sql).await? {
        let note = b"Left out: the volumes of apps. Update the flynn client to back them up.\n";
        let _ = std::io::Write::write_all(&mut std::io::stderr(), note);
    }

    let query =
        "SELECT external_id FROM public.resources WHERE deleted_at IS NULL AND starts_with(external_id, '/instances/')";
    let tenants: Vec<String> = sqlx::query_scalar(query).fetch_all(&mut sql).await?;
    if tenants.is_empty() {
        return Ok(());
    }
    ensure!(
        saved_dumps::waiting(&mut sql).await?.is_empty(),
        "the cluster is still loading the databases of its last restore"
    );

    let start = format!(
        "--\n-- The databases in instances\n--\n\n\\connect {database}\n\nCOPY public.saved_dumps FROM stdin;\n"
    );
    output.write_all(start.as_bytes()).await?;
    for text in tenants {
        let id =
            TenantId::parse(&text).with_context(|| format!("{text} is of a newer engine: finish the update first"))?;
        append_tenant(discovery, &id, output)
            .await
            .with_context(|| format!("dump {id}; see `flynn -a {} log`", id.instance))?;
    }
    Ok(output.write_all(b"\\.\n\n").await?)
}

async fn append_tenant(discovery: &Discoverd, id: &TenantId, output: &mut Stdout) -> anyhow::Result<()> {
    let leader = discovery.leader(&id.instance.to_string()).await?.context("the instance has no primary")?;
    let tenant = PeerClient::of(&leader)?.tenant(&id.user, &id.database);
    let limits = serde_json::to_string(&tenant.usage().await?.own_limits)?;
    let dump = tenant.dump().await?;
    let mut dump = StreamReader::new(dump.bytes.map_err(std::io::Error::other));

    for position in 0_u64.. {
        let mut bytes = Vec::new();
        (&mut dump).take(ROW_BYTES).read_to_end(&mut bytes).await?;
        output.write_all(format!("{id}\t{position}\t{limits}\t\\\\x{}\n", hex::encode(&bytes)).as_bytes()).await?;
        if bytes.is_empty() {
            break;
        }
    }
    Ok(())
}
