"""latestep.py SHAPE STEPS runs itself STEPS times in turn. Each step keeps a new, large file open over a checkpoint, and
then changes it. The last one's files are too large for any copy, and it waits for $HOME/b before it reads them."""
import glob, os, subprocess, sys, time

import lampause

shape, steps = sys.argv[1], int(sys.argv[2])
home = os.environ["HOME"]


def gate(name):
    print("at", name, flush=True)
    while not os.path.exists(f"{home}/{name}"):
        time.sleep(0.01)


def create(name, size, number):
    fd = os.open(name, os.O_RDWR | os.O_CREAT)
    os.posix_fallocate(fd, 0, size)
    if number:
        os.dup2(fd, number)
        os.close(fd)
    return number or fd


def step(n):
    number = 10 + 3 * n if shape == "numbers" else 0
    if shape == "small":  # more runs of numbers than a filter has
        files = [create(f"data{i}", 4 << 20, 10 + 2 * i) for i in range(300)][::10]
    else:
        files = [create("data", (1100 if n == steps else 65) << 20, number)]
    if os.path.exists(home + "/ask"):
        lampause.checkpoint()
    gate(f"step{n}.")
    for fd in files:
        os.pwrite(fd, bytes([os.pread(fd, 1, 1234567)[0] + 1]), 1234567)
    if shape == "heir" and n == 1 and os.fork() == 0:  # an orphan with this filter outlives the next change of filters
        os.dup2(os.open(os.devnull, os.O_WRONLY), files[0])
        while not os.path.exists(home + "/step2."):
            time.sleep(0.01)
        try:
            os.write(files[0], b"x")
        except OSError as e:
            print(e, flush=True)
        open("heir", "w").close()
        os._exit(0)
    if n == steps:
        while shape == "heir" and not os.path.exists("heir"):
            time.sleep(0.01)
        subprocess.run("echo last >>log", shell=True, check=True)
        gate("b")
        print("values", {os.pread(fd, 1, 1234567)[0] for fd in files}, "log", os.path.getsize("log"))
    for name in glob.glob("data*"):
        os.remove(name)


if len(sys.argv) > 3:
    step(int(sys.argv[3]))
else:
    with open("log", "wb") as log:
        log.write(b"x" * (100 << 20))
    gate("a")
    script = '(setsid "$@" &) | cat' if shape == "orphans" else """bash -c '"$@"; exit' inner "$@"; exit"""
    for n in range(1, steps + 1):
        subprocess.run(["sh", "-c", script, "outer", sys.executable, "-S", *sys.argv, str(n)], check=True)
