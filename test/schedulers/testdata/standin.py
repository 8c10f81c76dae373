"""What the stand-ins of PBS and LSF share. Jobs and requests to nodes are files in a directory that all hosts see."""
import contextlib, fcntl, glob, json, os, signal, socket, subprocess, sys, time, uuid

TOP = os.path.dirname(os.path.dirname(os.path.abspath(__file__)))
STATE = TOP + "/state"
COMMAND = os.path.basename(sys.argv[0])


def fail(status, text):
    print(text, file=sys.stderr)
    sys.exit(status)


def write(path, text, mode=0o644):
    os.makedirs(os.path.dirname(path), exist_ok=True)
    with open(f"{path}.{uuid.uuid4().hex}", "w") as f:
        f.write(text)
    os.chmod(f.name, mode)
    os.rename(f.name, path)


def read(path):
    with open(path) as f:
        return f.read()


def jobs():
    """Returns the attributes of all jobs by id."""
    return {os.path.basename(path)[:-5]: json.loads(read(path)) for path in sorted(glob.glob(STATE + "/*.json"))}


def load(job):
    return json.loads(read(f"{STATE}/{job}.json"))


@contextlib.contextmanager
def locked():
    with open(STATE + "/lock", "a") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        yield


def save(job, **changes):
    """The caller holds the lock."""
    known = load(job) if os.path.exists(f"{STATE}/{job}.json") else {}
    write(f"{STATE}/{job}.json", json.dumps(known | changes))


def update(job, **changes):
    with locked():
        save(job, **changes)


def count():
    """Returns 1, 2, 3 and so on. The caller holds the lock."""
    with open(STATE + "/count", "a") as f:
        print(file=f)
        return f.tell()


def authenticate():
    """The real clients prove their user by a helper, which has no rights in another user namespace."""
    if read("/proc/self/uid_map").split() != ["0", "0", "4294967295"]:
        fail(255, f"{COMMAND}: cannot connect to server")


def nodes():
    return [os.path.basename(d) for d in sorted(glob.glob(STATE + "/nodes/*")) if time.time() - os.stat(d).st_mtime < 3]


def choose_hosts(wanted):
    """Returns living nodes, and other ones from time to time. A single host makes up the names of more."""
    if os.listdir(STATE + "/nodes") == ["n1"]:
        return [f"n{i + 1}" for i in range(wanted)]
    while len(living := [node for node in nodes() if node != "n1"]) < wanted:
        time.sleep(0.2)
    first = len(os.listdir(STATE + "/requests")) % len(living)
    return (living[first:] + living[:first])[:wanted]


def call_on(host, function, *args):
    """Has a node call a function of the stand-in. Returns a function that waits for the result."""
    result = f"{STATE}/requests/{uuid.uuid4().hex}"
    write(f"{STATE}/nodes/{host}/{uuid.uuid4().hex}.call", json.dumps([result, function.__name__, args]))

    def wait():
        while not os.path.exists(result):
            time.sleep(0.05)
        return json.loads(read(result))

    return wait


def serve_node(functions):
    """The daemon of a node."""
    own = f"{STATE}/nodes/{socket.gethostname()}"
    os.makedirs(own, exist_ok=True)
    os.makedirs(STATE + "/requests", exist_ok=True)
    signal.signal(signal.SIGCHLD, signal.SIG_IGN)
    while True:
        os.utime(own)
        for path in glob.glob(own + "/*.call"):
            result, name, args = json.loads(read(path))
            os.remove(path)
            if os.fork() == 0:
                signal.signal(signal.SIGCHLD, signal.SIG_DFL)
                write(result, json.dumps(functions[name](*args)))
                os._exit(0)
        time.sleep(0.05)


def in_background(function, *args):
    """Calls a function in a process of the server, which does not belong to the caller's job."""
    call_on("n1", function, *args)


def signal_session(session, sig):
    for pid in map(int, filter(str.isdigit, os.listdir("/proc"))):
        with contextlib.suppress(ProcessLookupError):
            if os.getsid(pid) == session:
                os.kill(pid, sig)


def run_task(argv, env, cwd, output, while_exists):
    """Runs a task of a job on this node, until it ends or the job's file is gone, and returns its status."""
    with open(output[0], "a") as out, open(output[1], "a") as err:
        task = subprocess.Popen(argv, env=env, cwd=cwd, stdin=subprocess.DEVNULL, stdout=out, stderr=err, start_new_session=True)
    while task.poll() is None and os.path.exists(while_exists):
        time.sleep(0.05)
    signal_session(task.pid, signal.SIGKILL)
    return task.wait() % 256
