package proctool

import (
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/test/tier"
)

// TestNameOfAnotherProgram: a rollback leaves the socket alone that another program has put
// in the place of a listener's name.
func TestNameOfAnotherProgram(t *testing.T) {
	tier.Engine(t)
	t.Parallel()
	w := newWorld(t)
	path := filepath.Join(w.dir, "s")
	w.write("p.pl", []byte(`use Socket; socket(S, AF_UNIX, SOCK_STREAM, 0); bind(S, pack_sockaddr_un(shift)) && listen(S, 1) or die "$!";`+forGood))
	l := w.start("run", "perl", "p.pl", path, "")
	w.until("step 1 ")
	if err := os.Remove(path); err != nil {
		t.Fatal(err)
	}
	other, err := new(net.ListenConfig).Listen(t.Context(), "unix", path)
	if err != nil {
		t.Fatal(err)
	}
	defer other.Close()
	w.lam(&Checkpoint{}, "checkpoint", "--pid", pidArg(l), "--out", "ckpt")
	if out, code := w.tryLam("rollback", "--pid", pidArg(l), "ckpt"); code != 0 {
		t.Errorf("exit code %d: %s", code, out)
	}
	c, err := new(net.Dialer).DialContext(t.Context(), "unix", path)
	if err != nil {
		t.Fatalf("the other program is out of reach: %v", err)
	}
	_ = c.Close()
	w.open()
	l.wantEnd(0)
}

// TestProtectedSince: a restart does not write to a file that its owner has protected since
// the checkpoint.
func TestProtectedSince(t *testing.T) {
	tier.Engine(t)
	if os.Geteuid() == 0 {
		t.Skip("root may write to every file")
	}
	t.Parallel()
	w := newWorld(t)
	w.write("p.pl", []byte(forGood))
	l := w.start("run", "perl", "p.pl", "")
	w.until("step 1 ")
	w.lam(&Checkpoint{}, "checkpoint", "--pid", pidArg(l), "--out", "ckpt")
	w.write("change", nil)
	w.until("step 2 ")
	w.open()
	l.wantEnd(0)
	result := filepath.Join(w.dir, "log")
	if err := os.Chmod(result, 0o400); err != nil {
		t.Fatal(err)
	}
	if out, code := w.tryLam("restart", "ckpt"); code == 0 || !strings.Contains(out, "permission denied") {
		t.Errorf("exit code %d: %s", code, out)
	}
	if text, err := os.ReadFile(result); err != nil || string(text) != "new" {
		t.Errorf("the result is %q now (%v)", text, err)
	}
}

// TestQueuesOfTheRest: the rollback of a child leaves the message queues alone, which it shares
// with processes that run on.
func TestQueuesOfTheRest(t *testing.T) {
	tier.Engine(t)
	t.Parallel()
	w := newWorld(t)
	w.write("p.pl", []byte(`$| = 1; $q = "later"; sub await { select(undef, undef, undef, 0.01) until -e $_[0] }
		unless (fork) { print "step 1 \n"; await("end"); exit }
		await("make"); syscall(240, $q, 0102, 0600, 0) >= 0 or die "$!"; print "step 2 \n"; wait; exit(syscall(241, $q) ? 1 : 0)`))
	l := w.start("run", "perl", "p.pl")
	w.until("step 1 ")
	kids, err := procfs.Children(l.pid)
	if err != nil || len(kids) != 1 {
		t.Fatalf("children %v: %v", kids, err)
	}
	child := strconv.Itoa(kids[0])
	w.lam(&Checkpoint{}, "checkpoint", "--pid", child, "--out", "ckpt")
	w.write("make", nil)
	w.until("step 2 ")
	if out, code := w.tryLam("rollback", "--pid", child, "ckpt"); code != 0 {
		t.Errorf("exit code %d: %s", code, out)
	}
	w.write("end", nil)
	l.wantEnd(0)
}
