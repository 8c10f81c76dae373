"""Waits for $HOME/a and $HOME/b while SQLite and tar have files of $TMPDIR open. Both remember their identities."""
import hashlib, os, sqlite3, subprocess, time


def gate(name):
    print("at", name, flush=True)
    while not os.path.exists(os.environ["HOME"] + "/" + name):
        time.sleep(0.02)


scratch = os.environ["TMPDIR"]
db = sqlite3.connect(scratch + "/results.db")
db.executescript("create table t(a); insert into t values(1)")
os.mkdir(scratch + "/tree")
with open(scratch + "/tree/member", "wb") as f:
    f.write(bytes(range(256)) * 4096)
tar = subprocess.Popen(["tar", "-cf-", "--mtime=@0", "--numeric-owner", "-C", scratch, "tree"], stdout=subprocess.PIPE)
archive = tar.stdout.read(20000)  # the full pipe stops tar within the member
gate("a")
db.executescript("insert into t values(2)")
archive += tar.stdout.read(200000)
gate("b")
db.executescript("insert into t values(4)")
archive += tar.stdout.read()
print("tar", tar.wait(), hashlib.sha256(archive).hexdigest(), *db.iterdump())
