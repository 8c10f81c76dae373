package keep

import (
	"context"
	"os/exec"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/rs/zerolog"
	"golang.org/x/sys/unix"
)

// No test here is parallel: Run reaps every child of the process, and takes its signals.

// kept runs a script as the daemon, which finds its session in $2. It returns the
// status, and the session and pid of every start.
func kept(t *testing.T, script string) (status int, sessions []uint64, pids []int) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	d := Daemon{
		Args: []string{"/bin/sh", "-c", script, "daemon"}, Env: []string{"PATH=/usr/bin:/bin"}, Session: 4, Log: zerolog.Nop(),
		Started: func(pid int, session uint64) { sessions, pids = append(sessions, session), append(pids, pid) },
	}
	status = d.Run(ctx)
	if ctx.Err() != nil {
		d.kill(unix.SIGKILL)
		t.Fatalf("the keeper did not end; sessions %v", sessions)
	}
	return status, sessions, pids
}

// TestStartsAgain: neither success, nor failure, nor a signal ends the node.
func TestStartsAgain(t *testing.T) {
	status, sessions, _ := kept(t, `case $2 in 4) exit 0;; 5) kill -KILL $$;; 6) exit `+strconv.Itoa(Partly)+`;; esac; exit `+strconv.Itoa(Left))
	if status != Left || !slices.Equal(sessions, []uint64{4, 5, 6, 7}) {
		t.Errorf("status %d after sessions %v", status, sessions)
	}
}

func TestEndOfTheNode(t *testing.T) {
	for _, want := range []int{Over, OverPurge, Left, Over | Partly, OverPurge | Partly} {
		if status, sessions, _ := kept(t, "exit "+strconv.Itoa(want)); status != want || len(sessions) != 1 {
			t.Errorf("status %d after sessions %v, want %d after one", status, sessions, want)
		}
	}
}

// TestStop: the daemon gets SIGTERM for either signal to its keeper, and is not started again.
func TestStop(t *testing.T) {
	for _, sig := range []string{"TERM", "INT"} {
		status, sessions, _ := kept(t, `trap 'exit 7' TERM; kill -`+sig+` $PPID; while :; do sleep 0.01; done`)
		if status != 7 || len(sessions) != 1 {
			t.Errorf("SIG%s: status %d after sessions %v", sig, status, sessions)
		}
	}
}

func TestDaemonThatIgnoresTheStopIsKilled(t *testing.T) {
	_, _, pids := kept(t, `trap '' TERM; kill -TERM $PPID; exec sleep 60`)
	var ws unix.WaitStatus
	if _, err := unix.Wait4(pids[0], &ws, 0, nil); err != nil || ws.Signal() != unix.SIGKILL || len(pids) != 1 {
		t.Errorf("status %#x (%v) after %d starts", ws, err, len(pids))
	}
}

// TestOtherChildrenAreReaped, and their end is not taken for that of the daemon. A zombie
// still takes signals, so the script goes on only when the other child was reaped.
func TestOtherChildrenAreReaped(t *testing.T) {
	other := exec.CommandContext(t.Context(), "sleep", "60")
	if err := other.Start(); err != nil {
		t.Fatal(err)
	}
	status, sessions, _ := kept(t, `while kill -KILL `+strconv.Itoa(other.Process.Pid)+` 2>/dev/null; do sleep 0.01; done; exit `+strconv.Itoa(Over))
	if status != Over || len(sessions) != 1 {
		t.Errorf("status %d after sessions %v", status, sessions)
	}
}

// TestDelay grows while the daemon keeps ending, and is short again after it has run for a while.
func TestDelay(t *testing.T) {
	d := Daemon{delay: restartDelay, started: time.Now().Add(time.Hour)}
	got := []time.Duration{d.nextDelay(), d.nextDelay(), d.nextDelay(), d.nextDelay(), d.nextDelay()}
	d.started = time.Now().Add(-2 * steadyAfter)
	got = append(got, d.nextDelay())
	if want := []time.Duration{restartDelay, 2 * restartDelay, 4 * restartDelay, restartMax, restartMax, restartDelay}; !slices.Equal(got, want) {
		t.Errorf("%v, want %v", got, want)
	}
}
