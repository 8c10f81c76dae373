package proctool

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/test/tier"
)

const scriptText = `
set -eu
tmp=$(mktemp -d); trap 'rm -r "$tmp"; echo tidy' EXIT
exec 5> "$tmp/open"
for k in 1 2 3 4 5 6; do
	s=0; for ((i = 0; i < 8000; i++)); do s=$(((s * 31 + i + k) % 1000003)); done > "$tmp/$k" & wait
	echo "$k" >> "$tmp/list"; echo "$k" >&5
	for ((i = 0; i < 8000; i++)); do s=$(((s * 31 + i + k) % 1000003)); done
done
cat "$tmp/list" "$tmp/open"; ls "$tmp"; echo $s
`

const rText = `
f <- tempfile(); cat("begin\n", file = f); x <- matrix(1:40000 %% 17 / 17, 200)
for (i in 1:12) {
  for (k in 1:12) { x <- x %*% x; x <- x / max(abs(x)) }
  cat(i, sum(x), "\n", file = f, append = TRUE)
}
cat(readLines(f), sep = "\n")
`

const javaText = `
import java.nio.file.*;
import java.util.concurrent.*;

public class Work {
  public static void main(String[] a) throws Exception {
    ExecutorService pool = Executors.newFixedThreadPool(2);
    Path f = Files.createTempFile(Path.of(System.getenv("TMPDIR")), "work", "");
    for (int step = 0; step < 10; step++) {
      long k = step;
      Future<Long> r = pool.submit(() -> {
        long s = k;
        for (int i = 0; i < 20000000; i++) s = s * 6364136223846793005L + i;
        return s;
      });
      Files.writeString(f, r.get() + "\n", StandardOpenOption.APPEND);
    }
    pool.shutdown();
    System.out.print(Files.readString(f));
  }
}
`

// TestTemporaryFilesAreGone: between its lives a program loses all that it had in
// temporary directories, as on another machine.
func TestTemporaryFilesAreGone(t *testing.T) {
	tier.Engine(t)
	for _, f := range []foreign{
		{"bash", "bash", "exec bash ../script"},
		{"R", "Rscript", "exec Rscript ../work.R"},
		{"java", "javac", "exec java ../Work.java"},
	} {
		t.Run(f.name, func(t *testing.T) {
			t.Parallel()
			if _, err := exec.LookPath(f.needs); err != nil {
				t.Skipf("%s is not installed", f.needs)
			}
			w := newWorld(t)
			w.file = true
			w.write("script", []byte(scriptText))
			w.write("work.R", []byte(rText))
			w.write("Work.java", []byte(javaText))
			w.clear("tmp")
			tmp := filepath.Join(w.dir, "tmp")
			argv := []string{"env", "TMPDIR=" + tmp, "sh", "-c", "cd tmp && " + f.shell}
			begin := time.Now()
			want, err := w.plain(argv)
			if err != nil {
				t.Fatal(err)
			}
			third := time.Since(begin) / 3
			w.clear("tmp")
			seed := []string{"LAM_PID_SEED=" + w.dir}
			w.under = append([]string{"env"}, seed...)
			l := w.start(append([]string{"run"}, argv...)...)
			kills := 0
			for ; kills < 2; kills++ {
				time.Sleep(third) // any moment will do
				out, code := w.tryLam("checkpoint", "--kill", "--own", tmp, "--pid", pidArg(l), "--out", "ckpt")
				if strings.Contains(out, "no such process") || strings.Contains(out, "has ended") {
					break // it was faster
				}
				if code != 0 {
					t.Fatalf("checkpoint: exit code %d: %s", code, out)
				}
				l.wantEnd(128 + int(unix.SIGKILL))
				w.clear("tmp")
				jvm, _ := filepath.Glob("/tmp/hsperfdata_*/" + strconv.Itoa(job.DrawPIDs(procfs.PIDMax(), seed).Base)) // of a JVM's own
				for _, path := range jvm {
					if err := os.Remove(path); err != nil && !errors.Is(err, os.ErrPermission) {
						t.Fatal(err)
					}
				}
				l = w.start("restart", "ckpt")
			}
			l.wantEnd(0)
			if got := w.text(); got != want {
				t.Errorf("after %d kills the output is %.500q, want %.500q", kills, got, want)
			}
		})
	}
}

// TestTwoNames: a file that had two names in a temporary directory is one file with two
// names again.
func TestTwoNames(t *testing.T) {
	w := newWorld(t)
	w.clear("tmp")
	l := w.start("run", "bash", "-c", `
		cd tmp; echo first > a; ln a b; echo ready
		until [ -e ../gate ]; do :; done
		echo second >> a; echo "$(<b)"`)
	w.until("ready")
	w.lam(&struct{}{}, "checkpoint", "--kill", "--own", filepath.Join(w.dir, "tmp"), "--pid", pidArg(l), "--out", "ckpt")
	l.wantEnd(128 + int(unix.SIGKILL))
	w.clear("tmp")
	l = w.start("restart", "ckpt")
	w.open()
	l.wantEnd(0)
	if got := w.text(); got != "ready\nfirst\nsecond\n" {
		t.Errorf("the program said %q", got)
	}
}

// TestTooLargeFile: a program does not go on without a file that the image does not have,
// also when it had closed it. It does where the file is.
func TestTooLargeFile(t *testing.T) {
	w := newWorld(t)
	w.clear("tmp")
	large := filepath.Join(w.dir, "tmp", "large")
	l := w.start("run", "bash", "-c", `head -c 68m /dev/zero > tmp/large; echo ready; until [ -e gate ]; do :; done; wc -c < tmp/large`)
	w.until("ready")
	var c Checkpoint
	w.lam(&c, "checkpoint", "--kill", "--own", filepath.Join(w.dir, "tmp"), "--pid", pidArg(l), "--out", "ckpt")
	if !strings.Contains(strings.Join(c.Notes, ""), large) {
		t.Errorf("the checkpoint does not name the file: %q", c.Notes)
	}
	l.wantEnd(128 + int(unix.SIGKILL))
	if err := os.Rename(large, w.dir+"/away"); err != nil {
		t.Fatal(err)
	}
	if out, code := w.tryLam("restart", "ckpt"); code == 0 || !strings.Contains(out, large) {
		t.Errorf("without the file: exit code %d, %s", code, out)
	}
	if err := os.Rename(w.dir+"/away", large); err != nil {
		t.Fatal(err)
	}
	l = w.start("restart", "ckpt")
	w.open()
	l.wantEnd(0)
	if got := w.text(); got != "ready\n71303168\n" {
		t.Errorf("the program said %q", got)
	}
}
