"""An app that keeps writing to all its databases, with the default settings of their libraries, so without timeouts.

GET /SECONDS reports on its writes since that time, and GET /disturbances/SECONDS lists what a planned change must not cause.
GET /lock locks a row in each SQL database for as long as the job lives, and GET /locked lists the rows that some job holds.
"""

import json
import os
import threading
import time
import uuid
from collections.abc import Callable
from contextlib import closing
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

import celery
import psycopg2
import pymongo
import pymysql
import redis

ENV = os.environ
# Three jobs write to five stores, and each write is replicated twice. At this pace, they leave the platform enough of two cores.
WRITE_INTERVAL = 0.25
TASK_INTERVAL = 0.5
# The platform lets a client wait this long in a planned change. A busy machine may need longer.
PROMISED_WAIT = 4
SQL_STORES = ["postgres", "pool", "mysql"]

queue = celery.Celery(broker=ENV["REDIS_URL"])
# A queue for each job shows that this job's worker runs, and not just any.
queue.conf.task_default_queue = uuid.uuid4().hex


class Sql:
    def __init__(self, connection: Any) -> None:
        self.cursor = connection.cursor()
        self.close = connection.close

    def write(self, key: str) -> None:
        self.cursor.execute("INSERT INTO writes VALUES (%s)", [key])

    def keys(self) -> set[str]:
        self.cursor.execute("SELECT * FROM writes")
        return {row[0] for row in self.cursor.fetchall()}


def postgres() -> Sql:
    connection = psycopg2.connect(ENV["DATABASE_URL"])
    connection.autocommit = True
    return Sql(connection)


class Pool(Sql):
    """Spends much of its time in a transaction, so that a switch-over finds one that is open."""

    def __init__(self) -> None:
        url = ENV["DATABASE_CONNECTION_POOL_URL"]
        connection = psycopg2.connect(url, sslmode="verify-full", sslrootcert="/etc/database-ca.crt")
        connection.autocommit = True
        super().__init__(connection)

    def write(self, key: str) -> None:
        self.cursor.execute("BEGIN")
        super().write(key)
        time.sleep(WRITE_INTERVAL)
        self.cursor.execute("COMMIT")


def mysql() -> Sql:
    login = {name: ENV[f"MYSQL_{name.upper()}"] for name in ["host", "user", "database"]}
    return Sql(pymysql.connect(password=ENV["MYSQL_PWD"], autocommit=True, **login))


class Redis:
    """Writes without waiting for the disks, as apps do. A failure may lose such writes."""

    def __init__(self) -> None:
        self.client = redis.Redis.from_url(ENV["REDIS_URL"], decode_responses=True)
        self.close = self.client.close

    def write(self, key: str) -> None:
        self.client.sadd("writes", key)

    def keys(self) -> set[str]:
        return self.client.smembers("writes")


class ConfirmedRedis(Redis):
    def write(self, key: str) -> None:
        pipeline = self.client.pipeline(transaction=False).sadd("writes", key)
        if 0 in pipeline.execute_command("WAITAOF", 1, 1, 1800).execute()[1]:
            raise TimeoutError("the write is not on two disks")


class Mongo:
    def __init__(self) -> None:
        client = pymongo.MongoClient(ENV["MONGODB_URI"])
        self.writes = client.get_default_database().writes
        self.close = client.close

    def write(self, key: str) -> None:
        self.writes.insert_one({"_id": key})

    def keys(self) -> set[str]:
        return set(self.writes.distinct("_id"))


STORES: dict[str, Callable[[], Sql | Redis | Mongo]] = {
    "postgres": postgres,
    "pool": Pool,
    "mysql": mysql,
    "redis": Redis,
    "confirmed redis": ConfirmedRedis,
}
if "MONGODB_URI" in ENV:
    STORES["mongodb"] = Mongo
acknowledged: dict[str, dict[str, float]] = {name: {} for name in STORES}
refusals: dict[str, dict[float, str]] = {name: {} for name in STORES}
started_at = time.time()
tasks_run_at: list[float] = []
lock_holders: dict[str, Sql] = {}


def keep_writing(name: str) -> None:
    """Reconnects at once when a connection that has worked fails, as pools do. If that fails too, the app has been refused.

    A client of the platform's pool must not see even the first failure.
    """
    while True:
        has_written = False
        connected_at = time.time()
        try:
            with closing(STORES[name]()) as store:
                while True:
                    key = uuid.uuid4().hex
                    store.write(key)
                    has_written = True
                    acknowledged[name][key] = time.time()
                    time.sleep(WRITE_INTERVAL)
        except Exception as error:
            print(name, repr(error), flush=True)
            if name == "pool" or (not has_written and time.time() - connected_at < PROMISED_WAIT):
                refusals[name][time.time()] = repr(error)
            if not has_written:
                time.sleep(0.2)


@queue.task(name="note")
def note() -> None:
    tasks_run_at.append(time.time())


def keep_sending_tasks() -> None:
    while True:
        try:
            note.delay()
        except Exception as error:
            print("celery", repr(error), flush=True)
        time.sleep(TASK_INTERVAL)


def timing(all_times: list[float], since: float) -> dict[str, float]:
    times = [since] + [at for at in all_times if at > since]
    pause = max((later - earlier for earlier, later in zip(times, times[1:])), default=0)
    return {"pause": pause, "last": times[-1]}


def report(name: str, since: float) -> dict[str, float]:
    writes = dict(acknowledged[name])
    with closing(STORES[name]()) as store:
        lost = writes.keys() - store.keys()
    return {"lost": len(lost), **timing(list(writes.values()), since)}


def disturbances(since: float) -> list[str]:
    found = [f"{name}: {error}" for name in STORES for at, error in dict(refusals[name]).items() if at > since]
    if started_at > since:
        found.append("Celery's worker has exited")
    return found


def try_to_lock(name: str) -> Sql | None:
    """Returns a connection in the middle of a transaction, unless the row is locked or the database is down."""
    store = None
    try:
        store = STORES[name]()
        assert isinstance(store, Sql)
        store.cursor.execute("BEGIN")
        store.cursor.execute("SELECT * FROM locks WHERE id = %s FOR UPDATE NOWAIT", [name])
        return store
    except (psycopg2.Error, pymysql.Error):
        if store:
            store.close()
        return None


def take_locks() -> list[str]:
    """Returns the stores whose lock this job did not get."""
    while lock_holders:
        lock_holders.popitem()[1].close()
    for name in SQL_STORES:
        if holder := try_to_lock(name):
            lock_holders[name] = holder
    return [name for name in SQL_STORES if name not in lock_holders]


def locked_stores() -> list[str]:
    locked = []
    for name in SQL_STORES:
        if holder := try_to_lock(name):
            holder.cursor.execute("ROLLBACK")
            holder.close()
        else:
            locked.append(name)
    return locked


def answer_for(path: str) -> object:
    if path == "/":
        return {}
    if path == "/lock":
        return take_locks()
    if path == "/locked":
        return locked_stores()
    if path.startswith("/disturbances/"):
        return disturbances(float(path.rpartition("/")[2]))
    since = float(path[1:])
    return {"celery": timing(list(tasks_run_at), since), **{name: report(name, since) for name in STORES}}


class Handler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        answer = answer_for(self.path)
        self.send_response(200)
        self.end_headers()
        self.wfile.write(json.dumps(answer).encode())

    def log_message(self, *_: Any) -> None:
        pass


for store_name in STORES:
    threading.Thread(target=keep_writing, args=[store_name], daemon=True).start()
threading.Thread(target=keep_sending_tasks, daemon=True).start()
threading.Thread(target=ThreadingHTTPServer(("", 8080), Handler).serve_forever, daemon=True).start()
queue.worker_main(["worker", "--pool=solo", "--without-gossip", "--without-mingle", "--without-heartbeat"])
