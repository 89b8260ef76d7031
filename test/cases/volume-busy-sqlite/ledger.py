"""Books amounts that always add up to 0. With the argument `check`, verifies the file."""
import random
import sqlite3
import sys
import time

ROWS = 30000


def book():
    db = sqlite3.connect("/data/ledger.db")
    db.executescript("PRAGMA journal_mode = WAL; CREATE TABLE IF NOT EXISTS ledger (id INTEGER PRIMARY KEY, amount, note);"
                     "CREATE INDEX IF NOT EXISTS amounts ON ledger (amount)")
    with db:
        db.executemany("INSERT OR IGNORE INTO ledger VALUES (?, 0, randomblob(1000))", ([n] for n in range(ROWS)))
    open("/data/ready", "w").close()
    while True:
        with db:
            for amount in [1, -1] * 20:
                db.execute("UPDATE ledger SET amount = amount + ? WHERE id = ?", (amount, random.randrange(ROWS)))
        time.sleep(0.01)


if sys.argv[1:] == ["check"]:
    db = sqlite3.connect("/data/ledger.db")
    print(*db.execute("PRAGMA integrity_check(1)").fetchone(), *db.execute("SELECT sum(amount) FROM ledger NOT INDEXED").fetchone())
else:
    book()
