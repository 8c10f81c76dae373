"""What programs do to files that they keep open: habits.py DIR STEPS PAUSE.

What is there at the end depends on STEPS alone."""

import json
import logging.handlers
import mmap
import os
import sqlite3
import sys
import time

os.chdir(sys.argv[1])
steps, pause = int(sys.argv[2]), float(sys.argv[3])


def database(name, mode):
    db = sqlite3.connect(name, isolation_level=None)
    db.execute("PRAGMA journal_mode=" + mode)
    db.execute("CREATE TABLE account(id INTEGER PRIMARY KEY, sum INTEGER)")
    db.executemany("INSERT INTO account VALUES(?, 0)", [(n,) for n in range(100)])
    return db


def transfer(db, step):
    db.execute("BEGIN IMMEDIATE")
    db.execute("UPDATE account SET sum = sum + ? WHERE id % 7 = ?", (step, step % 7))
    db.execute("INSERT INTO account VALUES(?, ?)", (100 + step, step))
    db.execute("COMMIT")


databases = [database("delete.db", "delete"), database("wal.db", "wal")]

log = logging.getLogger("habits")
log.setLevel(logging.INFO)
log.addHandler(logging.handlers.RotatingFileHandler("python.log", maxBytes=300, backupCount=3))

report = open("report", "w")  # written from the start to the end, as most outputs are
table = open("table", "w+b")  # changed in place
table.write(bytes(4096 * 8))
table.flush()
page = mmap.mmap(table.fileno(), 4096)

for step in range(1, steps + 1):
    for db in databases:
        transfer(db, step)
    log.info("step %d of %d", step, steps)
    report.write(f"{step}\n")
    report.flush()
    table.seek(4096 + 512 * (step % 56))
    before = table.read(512)
    table.seek(-512, os.SEEK_CUR)
    table.write((int.from_bytes(before, "little") + step).to_bytes(512, "little"))
    table.flush()
    page[step % 4096] = (page[step % 4096] + step) % 256
    with open("state.json") if step > 1 else open(os.devnull) as f:
        state = json.loads(f.read() or "[]")
    with open("state.json", "w") as f:
        json.dump(state[-20:] + [step], f)
    time.sleep(pause)

page.close()
for name, db in zip(("delete", "wal"), databases):
    if db.execute("PRAGMA integrity_check").fetchone() != ("ok",):
        sys.exit(name + ": the database is damaged")
    with open(name + ".sql", "w") as f:
        f.writelines(line + "\n" for line in db.iterdump())
    db.close()
    os.remove(name + ".db")  # of one content there are many forms
print("python:", steps, "steps")
