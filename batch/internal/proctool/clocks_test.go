package proctool

import (
	"os"
	"os/exec"
	"strconv"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/test/tier"
)

// startedAt makes lam run where the machine seems to have been started that long
// ago, as another one may have been.
func (w *world) startedAt(ago time.Duration) {
	w.t.Helper()
	var m, b unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_MONOTONIC, &m); err != nil {
		w.t.Fatal(err)
	}
	if err := unix.ClockGettime(unix.CLOCK_BOOTTIME, &b); err != nil {
		w.t.Fatal(err)
	}
	w.under = []string{
		"unshare", "--time", "--monotonic", strconv.Itoa(int(ago.Seconds()) - int(m.Sec)),
		"--boottime", strconv.Itoa(int(ago.Seconds()) - int(b.Sec)),
	}
	if os.Geteuid() != 0 {
		w.under = append(w.under, "--user", "--map-current-user")
	}
	if out, err := exec.CommandContext(w.t.Context(), w.under[0], append(w.under[1:], "true")...).CombinedOutput(); err != nil {
		w.t.Skipf("no time namespaces here: %v: %s", err, out)
	}
}

// pythonWaits waits in the ways of python, and ends when its clock has stepped.
const pythonWaits = `
import os, queue, threading, time
def until(wait):
    end = time.monotonic() + 1.5
    wait()
    if not -0.01 < time.monotonic() - end < 20: print("late by", time.monotonic() - end, flush=True); os._exit(9)
def get():
    try: queue.Queue().get(timeout=1.5)
    except queue.Empty: pass
waits = [lambda: time.sleep(1.5), lambda: threading.Event().wait(1.5), get]
threads = [threading.Thread(target=until, args=[w]) for w in waits]
for t in threads: t.start()
print("step 0 ok", flush=True)
last = time.monotonic()
while any(t.is_alive() for t in threads) or not os.path.exists("gate"):
    now = time.monotonic()
    if not last <= now < last + 20: print("the clock stepped by", now - last, flush=True); os._exit(9)
    last = now
    time.sleep(0.001)
print("fine")
`

// TestClocks: a program that is restarted on a machine that was started later or
// earlier than its own sees no clock step, and waits until a point in time as
// long as it has to; twice in a row, as its second checkpoint is taken by a lam
// that has other clocks.
func TestClocks(t *testing.T) {
	tier.Engine(t)
	for name, ago := range map[string]time.Duration{"later": 90 * time.Hour, "earlier": 5 * time.Second} {
		for _, program := range []string{"clocks", "python"} {
			t.Run(program+" "+name, func(t *testing.T) {
				t.Parallel() // its steps are pauses
				restartWithClocks(t, program, ago)
			})
		}
	}
}

func restartWithClocks(t *testing.T, program string, ago time.Duration) {
	w := newWorld(t)
	argv := []string{"run", "/usr/bin/python3", "-c", pythonWaits}
	if program == "clocks" {
		argv = []string{"run", build(t, program)}
	} else if _, err := os.Stat(argv[1]); err != nil {
		t.Skip("/usr/bin/python3 is not installed")
	}
	w.startedAt(ago)
	l := w.start(argv...)
	w.under = nil
	w.until("step 0 ")
	for range 2 {
		var c Checkpoint
		w.lam(&c, "checkpoint", "--kill", "--pid", pidArg(l), "--out", "ckpt")
		l.wantEnd(128 + int(unix.SIGKILL))
		l = w.start("restart", "ckpt")
	}
	w.open()
	l.wantEnd(0)
	if got := w.text(); got != "step 0 ok\nfine\n" {
		t.Errorf("%q", got)
	}
}
