#!/usr/bin/python3 -B
"""A stand-in for the daemons and commands of volclava, each of which is a copy of this file."""
import getopt, os, re, shlex, signal, subprocess, sys, time

sys.path.insert(0, os.path.dirname(sys.argv[0]) + "/../testdata")
from standin import *

OPTIONS = "e:J:n:o:q:rR:W:"


def find(word):
    """Returns a job, or the tasks of an array."""
    return {job: a for job, a in jobs().items() if word in (job, job.partition("[")[0])} or fail(255, f"Job <{word}> is not found")


def bjobs(*args):
    try:
        options, (word,) = getopt.getopt(args, "alw")
    except getopt.GetoptError as e:
        fail(255, f"bjobs: invalid option -- '{e.opt}'")
    found = find(word)
    if ("-l", "") not in options:
        print("JOBID   USER    STAT  QUEUE      FROM_HOST   EXEC_HOST   JOB_NAME   SUBMIT_TIME")
    for job, a in found.items():
        if ("-l", "") not in options:
            print(f"{job.partition('[')[0]:7} tester  {a['state']:5} normal     n1")
            continue
        print(f"\nJob <{job}>, User <tester>, Status <{a['state']}>, Queue <normal>")
        print(f"Mon Jan  4 10:13:47: Submitted from host <n1>" + (f", Requested Resources <{a['-R']}>;" if "-R" in a else ";"))
        if "-W" in a:
            print(f"\n RUNLIMIT                \n {float(a['-W'])} min                ")
        if a["state"] == "EXIT":
            print(f"Mon Jan  4 10:13:56: Exited with exit code {a['status']}.")


def bhosts():
    print(*(f"{node} ok -" for node in nodes() if node != "n1"), sep="\n")


def lsid():
    print("My cluster name is volclava\nMy master name is n1")


def bkill(word):
    for job in find(word):
        update(job, order="kill")


def brequeue(word):
    for job in find(word):
        update(job, order="requeue")
        print(f"Job <{job}> is being requeued ")


def bsub(*args):
    options, command = getopt.getopt(args, OPTIONS)
    script = " ".join(command) + "\n" if command else sys.stdin.read()
    attrs = dict(getopt.getopt(shlex.split(" ".join(re.findall("^#BSUB(.*)", script, re.M))), OPTIONS)[0] + options)
    array = [int(n) for n in re.findall(r"\d+", attrs.get("-J", "").partition("[")[2])]
    with locked():
        number = count()
        for index in range(array[0], array[-1] + 1) if array else [0]:
            job, file = f"{number}[{index}]".removesuffix("[0]"), f"{os.environ['HOME']}/.lsbatch/{int(time.time())}.{number}" + f".{index}" * (index > 0)
            env = dict(os.environ, LSB_JOBID=str(number), LSB_JOBINDEX=str(index), LSB_JOBFILENAME=file, LS_SUBCWD=os.getcwd() + "/", LSB_QUEUE="normal",
                       LSB_JOBNAME=attrs.get("-J", script.replace("\n", ";")), LSB_OUTPUTFILE=attrs.get("-o", ""), LSB_ERRORFILE=attrs.get("-e", ""))
            save(job, **attrs, state="PEND")
            in_background(schedule, job, env, script)
    print(f"Job <{number}> is submitted to default queue <normal>.")


def schedule(job, env, script):
    """A job that is requeued shows as EXIT for a while."""
    slots = int(load(job).get("-n", 1))
    each = int((re.findall(r"ptile=(\d+)", load(job).get("-R", "")) or [slots])[0])
    while True:
        hosts = choose_hosts(slots // each)
        env.update(LSB_HOSTS=" ".join(h for h in hosts for _ in range(each)), LSB_MCPU_HOSTS="".join(f"{h} {each} " for h in hosts))
        status = call_on(hosts[0], run, job, env, script)()
        update(job, state="EXIT" if status else "DONE", status=status)
        if load(job).get("order") != "requeue":
            return
        time.sleep(2)
        update(job, state="PEND", order=None)


def run(job, env, script):
    """Does what the first node does. Jobs share the session of its daemon, and each run's output is appended."""
    file, attrs = env["LSB_JOBFILENAME"], load(job)
    write(file + ".shell", script + "\n", 0o700)
    write(file, "#! /bin/sh\ntrap : TERM USR1 USR2 INT HUP\n$LSB_JOBFILENAME.shell\nexit $?\n", 0o700)
    update(job, state="RUN")
    with open(file + ".out", "w") as out, open(file + ".err", "w") as err:
        shell = subprocess.Popen([file], cwd=env["LS_SUBCWD"], env=env, stdin=subprocess.DEVNULL, stdout=out, stderr=err, process_group=0,
                                 preexec_fn=lambda: signal.signal(signal.SIGINT, signal.SIG_DFL))
    while shell.poll() is None and not load(job).get("order"):
        time.sleep(0.5)
    for sig in signal.SIGINT, signal.SIGTERM, signal.SIGKILL:
        with contextlib.suppress(ProcessLookupError, subprocess.TimeoutExpired):
            os.killpg(shell.pid, sig)
            shell.wait(3)
    report = f"Sender: LSF System <root>\n\nThe output (if any) follows:\n\n{read(file + '.out')}\n\nPS:\n\nRead file <{attrs['-e']}> for stderr output of this job.\n\n"
    for name, text in (attrs["-o"], report), (attrs["-e"], read(file + ".err")):
        with open(os.path.join(env["LS_SUBCWD"], name), "a") as f:
            f.write(text)
    for suffix in "", ".shell", ".out", ".err":
        os.remove(file + suffix)
    return shell.wait() % 256


def lsrun(_, host, __, *argv):
    """Passes on the caller's variables and directory. The output comes at the end."""
    output = [f"{STATE}/requests/{uuid.uuid4().hex}" for _ in range(2)]
    status = call_on(host, run_task, argv, dict(os.environ), os.getcwd(), output, os.environ["LSB_JOBFILENAME"])()
    print(end=read(output[0]))
    print(end=read(output[1]), file=sys.stderr)
    sys.exit(status)


if COMMAND == "daemon":
    serve_node(globals())
authenticate()
globals()[COMMAND](*sys.argv[1:])
