"""An app that keeps writing to all its databases. GET /SECONDS reports on its writes since that time."""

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
TIMEOUT = 2
# Three jobs write to five stores, and each write is replicated twice. At this pace, they leave the platform enough of two cores.
WRITE_INTERVAL = 0.25
REDIS_OPTIONS = {"socket_timeout": TIMEOUT, "socket_connect_timeout": TIMEOUT}

queue = celery.Celery(broker=ENV["REDIS_URL"])
queue.conf.broker_transport_options = REDIS_OPTIONS


class Sql:
    def __init__(self, connection: Any) -> None:
        self.cursor = connection.cursor()
        self.close = connection.close

    def write(self, key: str) -> None:
        self.cursor.execute("INSERT INTO writes VALUES (%s)", [key])

    def keys(self) -> set[str]:
        self.cursor.execute("SELECT * FROM writes")
        return {row[0] for row in self.cursor.fetchall()}


def postgres(variable: str) -> Sql:
    probes = {"keepalives_idle": 1, "keepalives_interval": 1, "tcp_user_timeout": TIMEOUT * 1000}
    connection = psycopg2.connect(ENV[variable], connect_timeout=TIMEOUT, **probes)
    connection.autocommit = True
    return Sql(connection)


def mysql() -> Sql:
    login = {name: ENV[f"MYSQL_{name.upper()}"] for name in ["host", "user", "database"]}
    timeouts = {"connect_timeout": TIMEOUT, "read_timeout": TIMEOUT}
    return Sql(pymysql.connect(password=ENV["MYSQL_PWD"], autocommit=True, **login, **timeouts))


class Redis:
    """Writes without waiting for the disks, as apps do. A failure may lose such writes."""

    def __init__(self) -> None:
        self.client = redis.Redis.from_url(ENV["REDIS_URL"], decode_responses=True, **REDIS_OPTIONS)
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
        timeouts = {f"{name}TimeoutMS": TIMEOUT * 1000 for name in ["socket", "connect", "serverSelection"]}
        client = pymongo.MongoClient(ENV["MONGODB_URI"], **timeouts)
        self.writes = client.get_default_database().writes
        self.close = client.close

    def write(self, key: str) -> None:
        self.writes.insert_one({"_id": key})

    def keys(self) -> set[str]:
        return set(self.writes.distinct("_id"))


STORES: dict[str, Callable[[], Sql | Redis | Mongo]] = {
    "postgres": lambda: postgres("DATABASE_URL"),
    "pool": lambda: postgres("DATABASE_CONNECTION_POOL_URL"),
    "mysql": mysql,
    "redis": Redis,
    "confirmed redis": ConfirmedRedis,
}
if "MONGODB_URI" in ENV:
    STORES["mongodb"] = Mongo
acknowledged: dict[str, dict[str, float]] = {name: {} for name in STORES}


def keep_writing(name: str) -> None:
    while True:
        try:
            with closing(STORES[name]()) as store:
                while True:
                    key = uuid.uuid4().hex
                    store.write(key)
                    acknowledged[name][key] = time.time()
                    time.sleep(WRITE_INTERVAL)
        except Exception as error:
            print(name, repr(error), flush=True)
            time.sleep(0.2)


@queue.task(name="note")
def note(since: float) -> None:
    Redis().client.sadd("tasks", since)


def report(name: str, since: float) -> dict[str, float]:
    writes = dict(acknowledged[name])
    times = [since] + [at for at in writes.values() if at > since]
    with closing(STORES[name]()) as store:
        lost = writes.keys() - store.keys()
    pause = max((later - earlier for earlier, later in zip(times, times[1:])), default=0)
    return {"lost": len(lost), "pause": pause, "last": times[-1]}


class Handler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        answer = {}
        if self.path != "/":
            since = float(self.path[1:])
            note.delay(since)
            stores = {name: report(name, since) for name in STORES}
            answer = {"stores": stores, "has_run_task": bool(Redis().client.sismember("tasks", since))}
        self.send_response(200)
        self.end_headers()
        self.wfile.write(json.dumps(answer).encode())

    def log_message(self, *_: Any) -> None:
        pass


for store_name in STORES:
    threading.Thread(target=keep_writing, args=[store_name], daemon=True).start()
threading.Thread(target=ThreadingHTTPServer(("", 8080), Handler).serve_forever, daemon=True).start()
queue.worker_main(["worker", "--pool=solo", "--without-gossip", "--without-mingle", "--without-heartbeat"])
