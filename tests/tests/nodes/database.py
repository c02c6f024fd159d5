"""An SQLite database that is written continuously, or checked: database.py write|check"""

import os
import signal
import sqlite3
import sys
import time

ACCOUNTS = 2_000

database = sqlite3.connect("/v/bank.db", isolation_level=None)
if sys.argv[1] == "check":
    (verdict,) = database.execute("pragma integrity_check").fetchone()
    (total,) = database.execute("select sum(balance) from accounts").fetchone()
    (count, newest) = database.execute("select count(*), max(id) from transfers").fetchone()
    print(verdict, total, count == newest, newest)
    sys.exit()

signal.signal(signal.SIGTERM, lambda *_: os._exit(0))
database.executescript(f"""
    pragma journal_mode = wal;
    create table if not exists accounts (id integer primary key, balance, padding);
    create table if not exists transfers (id integer primary key, padding);
    with recursive ids(id) as (select 1 union all select id + 1 from ids where id < {ACCOUNTS})
        insert or ignore into accounts select id, 0, randomblob(2000) from ids;
""")
while True:
    database.execute("begin")
    number = database.execute("insert into transfers (padding) values (randomblob(100))").lastrowid
    for account, amount in [(number * 7919, 1), (number * 104729, -1)]:
        database.execute("update accounts set balance = balance + ? where id = ?", (amount, account % ACCOUNTS + 1))
    database.execute("commit")
    # What a client has been told is committed.
    with open(f"/acknowledged/{os.environ['NODE']}", "ab") as file:
        file.write(b"%d\n" % number)
    time.sleep(float(os.environ.get("PAUSE_SECONDS", "0")))
