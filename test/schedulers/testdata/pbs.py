#!/usr/bin/python3 -B
"""A stand-in for the daemons and commands of OpenPBS 23.06, each of which is a copy of this file."""
import getopt, glob, os, re, shlex, shutil, signal, subprocess, sys, time

sys.path.insert(0, os.path.dirname(sys.argv[0]) + "/../testdata")
from standin import *

OPTIONS = "A:C:e:fhj:J:k:l:m:M:N:o:p:P:q:r:R:S:v:VW:"
PLAIN = {"-A": "Account_Name", "-N": "Job_Name", "-j": "Join_Path", "-o": "Output_Path", "-e": "Error_Path"}
OUTCOMES = "ok", "any", "notok"


def full_id(word):
    return word.partition("@")[0].partition(".")[0] + ".server"


def find(word):
    job = full_id(word)
    attrs = jobs().get(job) or fail(153, f"{COMMAND}: Unknown Job Id {job}")
    if attrs["job_state"] == "F":
        fail(35, f"{COMMAND}: {job} Job has finished, use -x or -H to obtain historical job information")
    return job, attrs


def qstat(*args):
    options, words = getopt.gnu_getopt(args, "fBQ")
    if ("-B", "") in options or ("-Q", "") in options:
        return
    job, attrs = find(words[0])
    attrs["depend"] = ",".join(":".join([kind] + [i + "@server" for i in ids]) for kind, ids in attrs["depend"].items() if ids)
    print("Job Id:", job)
    for name, value in attrs.items():
        if value != "" and not name.startswith("_"):
            line = f"    {name} = {time.ctime(value) if name in ('ctime', 'stime') else value}"
            print("\n\t".join([line[:79]] + re.findall("(?s).{1,71}", line[79:])))
    print()


def qselect(*_):
    print(*(job for job, attrs in jobs().items() if attrs["job_state"] != "F"), sep="\n")


def pbsnodes(*_):
    print(*(f"{node}\n     state = free" for node in nodes() if node != "n1"), sep="\n")


def qdel(word):
    update(find(word)[0], _deleted=True)


def depend(job, text):
    """Replaces the lists that text names. Those who are no longer waited for keep their record of the job."""
    lists = load(job)["depend"]
    for kind, *ids in (item.split(":") for item in text.split(",") if item):
        if any(re.search(r"\[\d", i) for i in ids):
            fail(2, f"{COMMAND}: illegal -W value")
        lists[kind] = [i for i in map(full_id, ids) if load(i)["job_state"] != "F"]
        for other in lists[kind]:
            theirs, mirror = load(other)["depend"], kind.replace("after", "before")
            save(other, depend=theirs | {mirror: sorted({*theirs.get(mirror, []), job})})
    save(job, depend=lists)


def qalter(_, setting, word):
    with locked():
        depend(find(word)[0], setting.removeprefix("depend="))


def read_options(options):
    attrs, env = {}, {}
    for option, value in sorted(options, key=lambda o: o[0] != "-V"):
        pairs = [item.partition("=") for item in value.split(",")]
        if option in ("-l", "-W"):
            attrs.update({("Resource_List." if option == "-l" else "") + k: v for k, _, v in pairs})
        elif option == "-v":
            env.update({k: v if given else os.environ[k] for k, given, v in pairs})
            if any(re.search("['\"]", env[k]) for k, _, _ in pairs):
                fail(1, "qsub: cannot send environment with the job")
        elif option == "-V":
            env.update({k: v for k, v in os.environ.items() if not k.startswith("PBS_O_")})
        elif option == "-q" and value != "route":
            fail(1, "qsub: Access to queue is denied")
        elif option in ("-o", "-e") and not value.isascii():
            fail(2, f"qsub: illegal {option} value")
        elif option in PLAIN:
            attrs[PLAIN[option]] = value
    attrs.setdefault("Resource_List.select", "1:ncpus=1")
    for name in "ncpus", "mem", "nodect", "site_class":
        if "Resource_List." + name in attrs:
            fail(1, f"qsub: cannot set resource {name}")
        attrs["Resource_List." + name] = "1"
    env.update(PBS_O_WORKDIR=os.getcwd(), PBS_O_PATH=os.environ["PATH"], PBS_O_QUEUE="route")
    attrs["Variable_List"] = ",".join(k + "=" + v.replace(",", "\\,") for k, v in env.items())
    return attrs, env


def qsub(*args):
    options, (path,) = getopt.getopt(args, OPTIONS)
    script = read(path)
    if ("-C", "") not in options:
        head = re.match(r"(?:(?:#.*)?\n)*", script)[0]
        options = getopt.getopt(shlex.split(" ".join(re.findall("^#PBS(.*)", head, re.M))), OPTIONS)[0] + options
    attrs, env = read_options(options)
    waits_for = attrs.pop("depend", "")
    attrs.setdefault("Job_Name", os.path.basename(path))
    attrs.update(job_state="H", queue="workq", ctime=time.time(), Submit_arguments=" ".join(args), depend={})
    array = [int(n) for n in re.findall(r"\d+", dict(options).get("-J", ""))]
    with locked():
        number = count() - 1
        whole = f"{number}[].server" if array else f"{number}.server"
        save(whole, **attrs)
        depend(whole, waits_for)
        for index in range(array[0], array[1] + 1) if array else [""]:
            job = whole.replace("[]", f"[{index}]")
            if array:
                save(job, **attrs, array_id=whole, array_index=str(index))
            for name in "Output_Path", "Error_Path":
                file = attrs.get(name, f"{attrs['Job_Name']}.{name[0].lower()}{number}").removeprefix("n1:")
                save(job, **{name: "n1:" + os.path.abspath(file.replace("^array_index^", str(index)))})
            if ("-h", "") not in options:
                in_background(schedule, job, env | {"PBS_ARRAY_INDEX": str(index)} if array else env, script)
    print(whole)


def finish(job, status):
    """Ends a job, and releases or deletes those on its own list of dependents. The caller holds the lock."""
    save(job, job_state="F", Exit_status=status)
    attrs = load(job)
    for outcome, met in zip(OUTCOMES, (status == 0, True, status != 0)):
        for other in attrs["depend"].get("before" + outcome, []):
            lists = {kind: [i for i in ids if i != job] for kind, ids in load(other)["depend"].items()}
            save(other, **{"depend": lists} if met else {"_deleted": True})
    subjobs = [a for a in jobs().values() if "array_id" in attrs and a.get("array_id") == attrs["array_id"]]
    if subjobs and all(a["job_state"] == "F" for a in subjobs):
        finish(attrs["array_id"], int(any(a["Exit_status"] != 0 for a in subjobs)))


def schedule(job, env, script):
    while not (attrs := load(job)).get("_deleted") and any(attrs["depend"].get("after" + o) for o in OUTCOMES):
        time.sleep(0.1)
    status = None
    if not attrs.get("_deleted"):
        chunks, _, rest = attrs["Resource_List.select"].partition(":")
        hosts = choose_hosts(int(chunks))
        slots = [host for host in hosts for _ in range(int((re.findall(r"mpiprocs=(\d+)", rest) or [1])[0]))]
        status = call_on(hosts[0], run, job, env, script, slots)()
    with locked():
        finish(job, status)


def run(job, env, script, slots):
    """Does what the first node does: a login shell reads the name of the script, and output is spooled."""
    attrs = load(job)
    copy, temp, nodefile = f"{STATE}/mom_priv/jobs/{job}.SC", f"/tmp/pbs.{job}", f"{STATE}/aux/{job}"
    write(copy, script, 0o700)
    write(nodefile, "\n".join(slots) + "\n")
    os.umask(0o077)
    env = {k: os.environ[k] for k in ("HOME", "USER", "PATH")} | env
    jobdir = env["HOME"] + (f"/pbs.{job}.x8z" if attrs.get("sandbox") == "PRIVATE" else "")
    env.update(PBS_JOBID=job, PBS_ENVIRONMENT="PBS_BATCH", PBS_NODEFILE=nodefile, PBS_JOBDIR=jobdir, PBS_JOBNAME=attrs["Job_Name"], TMPDIR=temp, SHELL="/bin/bash")
    for made in temp, jobdir:
        os.makedirs(made, exist_ok=True)
    spool = [f"{STATE if jobdir == env['HOME'] else jobdir}/{job}.{kind}" for kind in ("OU", "ER")]
    update(job, job_state="R", run_count=1, stime=time.time(), _env=env, _spool=spool)
    strays = [os.dup2(fd, 18 + 2 * (len(jobs()) % 8) + i) for i, fd in enumerate(os.pipe())]  # they differ from job to job
    with open(spool[0], "a") as out, open(spool[1], "a") as err:
        shell = subprocess.Popen(["-bash", "--noprofile"], executable="/bin/bash", cwd=jobdir, env=env, pass_fds=strays,
                                 stdin=subprocess.PIPE, stdout=out, stderr=err, start_new_session=True, text=True)
    with shell.stdin:
        print(shlex.quote(copy), file=shell.stdin)
    hours, minutes, seconds = map(int, attrs.get("Resource_List.walltime", "99:0:0").split(":"))
    end = time.time() + 3600 * hours + 60 * minutes + seconds
    while shell.poll() is None and time.time() < end and not load(job).get("_deleted"):
        time.sleep(0.1)
    if shell.poll() is None:
        signal_session(shell.pid, signal.SIGTERM)
        time.sleep(3)  # kill_delay
    signal_session(shell.pid, signal.SIGKILL)
    update(job, job_state="E")
    for path in copy, nodefile:
        os.remove(path)
    for path, name in zip(spool, ("Output_Path", "Error_Path")):
        shutil.copyfile(path, attrs[name].removeprefix("n1:"))
    for made in {temp, jobdir} - {env["HOME"]}:
        shutil.rmtree(made, ignore_errors=True)
    return shell.wait()


def run_in_job(job, argv):
    env = load(job)["_env"]
    os.makedirs(env["TMPDIR"], exist_ok=True)
    return run_task(argv, env, env["PBS_JOBDIR"], load(job)["_spool"], env["PBS_NODEFILE"])


def pbs_tmrsh(host, *argv):
    """Passes neither input nor variables, and the output goes to the job's files."""
    sys.exit(call_on(host, run_in_job, os.environ["PBS_JOBID"], argv)())


def pbsdsh(_, *argv):
    """Ends with 0, whatever its tasks do."""
    for wait in [call_on(host, run_in_job, os.environ["PBS_JOBID"], argv) for host in read(os.environ["PBS_NODEFILE"]).split()]:
        wait()


if COMMAND == "daemon":
    serve_node(globals())
authenticate()
globals()[COMMAND](*sys.argv[1:])
