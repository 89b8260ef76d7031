"""An app that needs its databases for every request, and that tries other addresses on request.

GET / reads from each database through a new connection and through one that it keeps. GET /probe?URL&URL... lists the addresses
that let it in. GET /hold?URL keeps a connection, and GET /held lists those that still work.
GET /health is like GET / until its first success, and needs no database after that.
"""

import json
import os
import signal
import socket
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any
from urllib.parse import unquote, urlsplit

VARIABLES = ["DATABASE_URL", "DATABASE_CONNECTION_POOL_URL", "MYSQL_URL", "REDIS_URL", "MONGODB_URI"]
# The firewall drops packets, so a closed address costs this time.
CONNECT_TIMEOUT = 0.5
# This leaves time to repeat a first packet that was faster than the firewall's rules.
POSTGRES_CONNECT_TIMEOUT = 2


class Connection:
    """Imports only the library that it needs, so that a job starts quickly."""

    def __init__(self, url: str) -> None:
        self.lock = threading.Lock()
        self.read: Callable[[], object]
        self.client: Any
        parts = urlsplit(url)

        if parts.scheme == "tcp":
            self.client = socket.create_connection((parts.hostname, parts.port), CONNECT_TIMEOUT)
            self.read = lambda: None
        elif parts.scheme == "redis":
            import redis

            self.client = redis.Redis.from_url(url)
            self.read = lambda: self.client.get("orders")
        elif parts.scheme == "mongodb":
            import pymongo

            self.client = pymongo.MongoClient(url)
            self.read = lambda: self.client.get_default_database().orders.find_one()
        elif parts.scheme == "mysql":
            import pymysql

            login = {"user": parts.username, "password": parts.password, "database": parts.path[1:]}
            self.client = pymysql.connect(host=parts.hostname, autocommit=True, **login)
            self.read = lambda: self.client.cursor().execute("SELECT * FROM orders")
        else:
            import psycopg2

            self.client = psycopg2.connect(url)
            self.client.autocommit = True
            self.read = lambda: self.client.cursor().execute("SELECT * FROM orders")

    def check(self) -> None:
        with self.lock:
            self.read()

    def close(self) -> None:
        self.client.close()


def use_once(url: str) -> None:
    with closing(Connection(url)) as connection:
        connection.check()


def probe(url: str) -> None:
    # Only the kernel's handshake has a timeout, because a login can take seconds on a busy machine.
    if url.startswith("postgres"):
        parts = urlsplit(url)
        socket.create_connection((parts.hostname, parts.port or 5432), POSTGRES_CONNECT_TIMEOUT).close()
    use_once(url)


def works(action: Callable[[], None]) -> bool:
    try:
        action()
        return True
    except Exception as error:
        print(repr(error), flush=True)
        return False


kept: dict[str, Connection] = {}
held: dict[str, Connection] = {}
has_served = threading.Event()


def answer_for(path: str, urls: list[str]) -> object:
    if path == "/health" and has_served.is_set():
        return "up"
    if path == "/probe":
        with ThreadPoolExecutor(8) as pool:
            results = pool.map(lambda url: works(lambda: probe(url)), urls)
        return [url for url, is_open in zip(urls, results) if is_open]
    if path == "/hold":
        held.update({url: Connection(url) for url in urls})
    if path in ["/hold", "/held"]:
        return [url for url, connection in held.items() if works(connection.check)]

    for url in filter(None, map(os.environ.get, VARIABLES if "ORDERS" in os.environ else [])):
        use_once(url)
        if url not in kept:
            kept[url] = Connection(url)
        kept[url].check()
    has_served.set()
    return "orders"


class Handler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        path, _, query = self.path.partition("?")
        try:
            status, answer = 200, answer_for(path, [unquote(url) for url in query.split("&") if url])
        except Exception as error:
            status, answer = 500, repr(error)
            print(answer, flush=True)
        self.send_response(status)
        self.end_headers()
        self.wfile.write(json.dumps(answer).encode())

    def log_message(self, *_: Any) -> None:
        pass


server = ThreadingHTTPServer(("", 8080), Handler)
server.daemon_threads = False
signal.signal(signal.SIGTERM, lambda *_: threading.Thread(target=server.shutdown).start())
server.serve_forever(poll_interval=0.05)
server.server_close()
