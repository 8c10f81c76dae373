package archive

import (
	"os"
	"os/exec"
	"testing"
)

func shell(t *testing.T, dir, commands string) string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "bash", "-ec", commands)
	cmd.Dir = dir
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	return string(out)
}

func TestRestore(t *testing.T) {
	const list = `find . -mindepth 1 -not -name own \( -type l,p -printf '%p %y %m %l\n' -o -printf '%p %m %n %T@\n' \) | sort
find . -type f -not -name own -exec cksum {} + | sort`
	skip := func(name string) bool { return name == "own" }
	from, to, path := Tree{Dir: t.TempDir(), Skip: skip}, Tree{Dir: t.TempDir(), Skip: skip}, t.TempDir()+"/archive"
	want := shell(t, from.Dir, `mkdir -p d/empty $'odd \xff'; seq 99999 >d/a; ln d/a hard; ln -s /nowhere soft; mkfifo fifo
echo x | tee $'odd \xff/f' own short twin >was-dir; echo y >>twin; truncate -s 1M holes; chmod 400 d/a; chmod 500 d/empty; `+list)
	before := shell(t, to.Dir, `mkdir -p was-dir/sub; echo longer | tee d soft extra own >short; ln short twin; chmod 500 was-dir; `+list)
	if err := from.Write(path); err != nil {
		t.Fatal(err)
	}
	whole, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	for _, size := range []int{0, 1024, 1536, len(whole) / 2, len(whole) - 1536} {
		if err := os.WriteFile(path+".cut", whole[:size], 0o600); err != nil {
			t.Fatal(err)
		}
		if err := to.Restore(path + ".cut"); err == nil || shell(t, to.Dir, list) != before {
			t.Fatalf("the first %d bytes were used: %v", size, err)
		}
	}
	for range 2 {
		if err := to.Restore(path); err != nil {
			t.Fatal(err)
		}
		if got := shell(t, to.Dir, list+"; cat own"); got != want+"longer\n" {
			t.Errorf("got\n%s\nwant\n%s", got, want)
		}
	}
}
