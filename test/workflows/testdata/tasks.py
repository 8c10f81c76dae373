# Follows the manual's recipe, which defines executor.
import os
import sys
import time


def simulate(case):
    name = f"{case}.{submitit.JobEnvironment().global_rank}"

    def record():
        phase = os.readlink(os.environ["PHASE"])
        print("task", name, phase)
        print("task", name, phase, "on stderr", file=sys.stderr)
        return phase

    first = record()
    open(name + ".waits", "w").close()
    while os.readlink(os.environ["PHASE"]) == "first":
        time.sleep(0.2)
    return name, first, record()


def report(jobs):
    with open("result", "w") as out:
        for job in jobs:
            # Unlike job.wait(), this asks often enough to see each state of a requeue.
            while not job.watcher.is_done(job.job_id, mode="force"):
                time.sleep(0.5)
            print(job.state, job.results(), file=out)
            for line in (job.stdout() + job.stderr()).splitlines():
                if line.startswith(("task", "submitit INFO")):
                    print(line.split(" - ")[-1].split("(")[0].split("/")[0], file=out)  # without times, ids and paths
