#!/usr/bin/python3
"""A stand-in for pbs_server, qsub, qstat, qselect and qdel of OpenPBS, after their manual pages. Jobs are files in $PBS_HOME."""
import fcntl, getopt, glob, json, os, re, shlex, shutil, signal, subprocess, sys, time

HOME = os.environ["PBS_HOME"]
OPTIONS = "A:C:e:fhj:J:k:l:m:M:N:o:p:P:q:r:R:S:v:VW:"
PLAIN = {"-A": "Account_Name", "-N": "Job_Name", "-j": "Join_Path", "-o": "Output_Path", "-e": "Error_Path"}


def load(job):
    try:
        with open(f"{HOME}/{job}.json") as f:
            return json.load(f)
    except FileNotFoundError:
        sys.exit(f"qstat: Unknown Job Id {job}")


def write(path, text):
    os.makedirs(os.path.dirname(path), exist_ok=True)
    with open(f"{path}.{os.getpid()}", "w") as f:
        f.write(text)
    os.rename(f.name, path)


def save(job, attrs, **changes):
    attrs.update(changes)
    write(f"{HOME}/{job}.json", json.dumps(attrs))


def qstat(_, job):
    attrs = load(job)
    if attrs["job_state"] == "F":
        sys.exit(f"qstat: {job} Job has finished, use -x or -H to obtain historical job information")
    print("Job Id:", job)
    for name, value in attrs.items():
        line = f"    {name} = {time.ctime(value) if name in ('ctime', 'stime') else value}"
        print("\n\t".join([line[:79]] + re.findall(".{1,71}", line[79:])))
    print()


def qselect(*_):
    for job in (os.path.basename(path).removesuffix(".json") for path in glob.glob(f"{HOME}/*.json")):
        if load(job)["job_state"] != "F":
            print(job)


def qdel(job):
    write(f"{HOME}/{job}.deleted", "")


def read_options(options):
    attrs, env = {"queue": "route"}, {}
    for option, value in options:
        pairs = [item.partition("=") for item in value.split(",")]
        if option in ("-l", "-W"):
            attrs.update({("Resource_List." if option == "-l" else "") + k: v for k, _, v in pairs})
        elif option == "-v":
            env.update({k: v if given else os.environ[k] for k, given, v in pairs})
        elif option == "-V":
            env.update(os.environ)
        elif option == "-q" and value != "route":
            sys.exit("qsub: Access to queue is denied")
        elif option in PLAIN:
            attrs[PLAIN[option]] = value
    for name in "ncpus", "mem", "nodect", "site_class":
        if "Resource_List." + name in attrs:
            sys.exit(f"qsub: cannot set resource {name}")
        attrs["Resource_List." + name] = "1"
    if "[" in attrs.get("depend", ""):
        sys.exit("qsub: illegal -W value")
    env.update(PBS_O_WORKDIR=os.getcwd(), PBS_O_PATH=os.environ["PATH"], PBS_O_QUEUE="route")
    attrs["Variable_List"] = ",".join(k + "=" + v.replace(",", "\\,") for k, v in env.items())
    return attrs, env


def qsub(*args):
    options, (path,) = getopt.getopt(args, OPTIONS)
    with open(path) as f:
        script = f.read()
    if ("-C", "") not in options:
        options = getopt.getopt(shlex.split(" ".join(re.findall("^#PBS(.*)", script, re.M))), OPTIONS)[0] + options
    attrs, env = read_options(options)
    attrs.setdefault("Job_Name", os.path.basename(path))
    with open(f"{HOME}/count", "a") as count:
        fcntl.flock(count, fcntl.LOCK_EX)
        print(file=count, flush=True)
        number = count.tell()
    array = [int(n) for n in re.findall(r"\d+", dict(options).get("-J", ""))]
    for index in range(array[0], array[1] + 1) if array else [None]:
        job, own = f"{number}[{index}].server" if array else f"{number}.server", dict(attrs)
        for name in "Output_Path", "Error_Path":
            file = own.get(name, f"{own['Job_Name']}.{name[0].lower()}{number}").removeprefix("n1:")
            own[name] = "n1:" + os.path.abspath(file.replace("^array_index^", str(index)))
        save(job, own, job_state="H", queue="workq", ctime=time.time(), Submit_arguments=" ".join(args))
        if ("-h", "") in options:
            continue
        write(f"{HOME}/{job}.new", json.dumps([job, own, {**env, "PBS_ARRAY_INDEX": str(index)} if array else env, script]))
    print(f"{number}[].server" if array else job)


def signal_session(session, sig):
    for pid in map(int, filter(str.isdigit, os.listdir("/proc"))):
        try:
            if os.getsid(pid) == session:
                os.kill(pid, sig)
        except ProcessLookupError:
            pass


def run(job, attrs, env, script):
    """Does what a node does: a shell in the home directory reads the name of the script, and output is spooled."""
    while "depend" in attrs and load(attrs["depend"].removeprefix("afterany:"))["job_state"] != "F":
        time.sleep(0.1)
    copy, temp, nodes = f"{HOME}/mom_priv/jobs/{job}.SC", f"{HOME}/tmp/pbs.{job}", f"{HOME}/aux/{job}"
    write(copy, script)
    os.chmod(copy, 0o700)
    write(nodes, "".join(f"n{i + 1}\n" for i in range(int(attrs["Resource_List.select"].split(":")[0]))))
    os.makedirs(temp)
    env = {k: os.environ[k] for k in ("HOME", "USER", "PATH", "PBS_HOME")} | env
    env.update(PBS_JOBID=job, PBS_ENVIRONMENT="PBS_BATCH", PBS_NODEFILE=nodes, TMPDIR=temp)
    out, err = open(f"{HOME}/{job}.OU", "a"), open(f"{HOME}/{job}.ER", "a")
    save(job, attrs, job_state="R", run_count=1, stime=time.time())
    shell = subprocess.Popen(["-bash", "--noprofile"], executable="/bin/bash", cwd=env["HOME"], env=env,
                             stdin=subprocess.PIPE, stdout=out, stderr=err, start_new_session=True, text=True)
    with shell.stdin:
        print(shlex.quote(copy), file=shell.stdin)
    hours, minutes, seconds = map(int, attrs["Resource_List.walltime"].split(":"))
    end = time.time() + 3600 * hours + 60 * minutes + seconds
    while shell.poll() is None and time.time() < end and not os.path.exists(f"{HOME}/{job}.deleted"):
        time.sleep(0.1)
    if shell.poll() is None:
        signal_session(shell.pid, signal.SIGTERM)
        time.sleep(3)  # kill_delay
    signal_session(shell.pid, signal.SIGKILL)
    save(job, attrs, job_state="E")
    shutil.move(out.name, attrs["Output_Path"].removeprefix("n1:"))
    shutil.move(err.name, attrs["Error_Path"].removeprefix("n1:"))
    shutil.rmtree(temp, ignore_errors=True)
    os.remove(copy)
    save(job, attrs, job_state="F", Exit_status=shell.wait())


def server():
    while True:
        for path in glob.glob(f"{HOME}/*.new"):
            with open(path) as f:
                request = json.load(f)
            os.remove(path)
            if os.fork() == 0:
                return run(*request)
        time.sleep(0.1)


{"pbs_server": server, "qsub": qsub, "qstat": qstat, "qselect": qselect, "qdel": qdel}[os.path.basename(sys.argv[0])](*sys.argv[1:])
