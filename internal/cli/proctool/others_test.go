package proctool

import (
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// TestNameOfAnotherProgram: a rollback leaves the socket alone that another program has put
// in the place of a listener's name.
func TestNameOfAnotherProgram(t *testing.T) {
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
