use flynn_background::{Lock, Outcome};
use flynn_test_postgres::Database;
use flynn_test_support::timeout::seconds;
use sqlx::{PgConnection, PgPool};
use tokio::time::timeout;

/// The statement by which the controllers of earlier releases take the same lock.
const EARLIER_RELEASE: &str = "SELECT pg_try_advisory_lock(hashtext('flynn-instances'), hashtext('backups'))";

fn lock() -> Lock {
    Lock::new("flynn-instances", "backups")
}

async fn connect() -> (Database, PgPool) {
    let database = Database::empty().await;
    let pool = flynn_database::pool(database.options(), "test");
    (database, pool)
}

async fn lock_as_earlier_release(sql: &mut PgConnection) -> sqlx::Result<bool> {
    sqlx::query_scalar(EARLIER_RELEASE).fetch_one(sql).await
}

#[tokio::test]
async fn old_and_new_controllers_exclude_each_other() {
    let (database, pool) = connect().await;
    let mut old = database.connect().await;

    let work = async {
        assert!(!lock_as_earlier_release(&mut old).await?);
        Ok::<_, sqlx::Error>(())
    };
    assert_eq!(lock().run(&pool, work).await.unwrap(), Outcome::Done);

    assert!(lock_as_earlier_release(&mut old).await.unwrap());
    let outcome = lock().run::<sqlx::Error>(&pool, async { panic!("the work has started") }).await;
    assert_eq!(outcome.unwrap(), Outcome::RunsElsewhere);
}

#[tokio::test]
async fn work_is_cancelled_when_its_lock_is_lost() {
    let (database, pool) = connect().await;

    let endless = async {
        database.cut_connections().await;
        std::future::pending::<sqlx::Result<()>>().await
    };
    let result = timeout(seconds(30), lock().run(&pool, endless)).await;
    assert!(result.expect("the loss is noticed").is_err());
}

#[tokio::test]
async fn a_waiting_controller_gets_the_lock_when_its_holder_is_gone() {
    let (_database, pool) = connect().await;
    let lock = lock();
    let holder = lock.acquire(&pool).await.unwrap();
    assert_eq!(lock.run::<sqlx::Error>(&pool, async { Ok(()) }).await.unwrap(), Outcome::RunsElsewhere);

    drop(holder);
    timeout(seconds(30), lock.acquire(&pool)).await.expect("the lock is free").unwrap();
}
