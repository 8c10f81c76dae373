package proctool

import (
	"errors"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/test/tier"
)

// TestMPI: an MPI's own launcher with all its ranks is the program. It goes on
// after a checkpoint, and is killed with the next one and restarted without
// anything that it had in temporary directories, as on another machine.
func TestMPI(t *testing.T) {
	tier.Engine(t)
	for _, mpi := range []struct{ name, compiler, launcher string }{
		{"MPICH", "mpicc.mpich", "mpiexec.hydra"},
		{"Open MPI", "mpicc.openmpi", "mpirun.openmpi"},
	} {
		t.Run(mpi.name, func(t *testing.T) {
			t.Parallel()
			for _, name := range []*string{&mpi.compiler, &mpi.launcher} {
				path, err := exec.LookPath(*name)
				if err != nil {
					t.Skipf("%s is not installed", *name)
				}
				*name = path
			}
			prog := filepath.Join(t.TempDir(), "mpi")
			if said, err := exec.CommandContext(t.Context(), mpi.compiler, "-O1", "-o", prog, "testdata/mpi.c").CombinedOutput(); err != nil {
				t.Fatalf("%v: %s", err, said)
			}
			argv := func(w *world) []string {
				return []string{
					"run", "env", "TMPDIR=" + filepath.Join(w.dir, "tmp"), "OMPI_ALLOW_RUN_AS_ROOT=1", "OMPI_ALLOW_RUN_AS_ROOT_CONFIRM=1",
					mpi.launcher, "-n", "2", prog,
				}
			}
			plain := newWorld(t)
			plain.elsewhere(nil)
			plain.open()
			plain.start(argv(plain)...).wantEnd(0)

			w := newWorld(t)
			w.elsewhere(nil)
			l := w.start(argv(w)...)
			for _, at := range []string{"step 1 ", "step 4 ", "step 8 "} {
				w.until(at)
				var c Checkpoint
				w.lam(&c, "checkpoint", "--pid", pidArg(l), "--out", "ckpt")
				w.lam(&c, "checkpoint", "--kill", "--pid", pidArg(l), "--out", "ckpt")
				l.wantEnd(128 + int(unix.SIGKILL))
				var v Inspection
				w.lam(&v, "inspect", "ckpt")
				w.elsewhere(v.Manifest)
				l = w.start("restart", "ckpt")
			}
			w.open()
			l.wantEnd(0)
			if got, want := w.text(), plain.text(); got != want {
				t.Errorf("output differs:\n%s\nwant:\n%s", got, want)
			}
		})
	}
}

// TestProgramsSideBySide: programs that run at the same time have different pids,
// which they name temporary files after.
func TestProgramsSideBySide(t *testing.T) {
	w := newWorld(t)
	const program = `echo "pid $$"; while [ ! -e gate ]; do sleep 0.01; done`
	first := w.start("run", "sh", "-c", program)
	second := w.start("run", "sh", "-c", program)
	w.open()
	first.wantEnd(0)
	second.wantEnd(0)
	if pids := strings.Fields(w.text()); len(pids) != 4 || pids[1] == pids[3] {
		t.Errorf("%q", pids)
	}
}

// TestTemporaryFiles: a restart makes what is missing in temporary directories,
// with its contents and permissions, and leaves alone what is there.
func TestTemporaryFiles(t *testing.T) {
	const program = `umask 077; mkdir -p tmp/a/b; chmod 750 tmp/a; exec 3>>tmp/a/b/file 4<tmp/a/b/file
		chmod 640 tmp/a/b/file; echo one >&3; echo ready
		while [ ! -e gate ]; do sleep 0.01; done
		echo two >&3; stat -c %a tmp/a tmp/a/b tmp/a/b/file; cat <&4; cat tmp/a/b/file`
	for _, gone := range []bool{true, false} {
		w := newWorld(t)
		w.elsewhere(nil)
		l := w.start("run", "env", "TMPDIR="+filepath.Join(w.dir, "tmp"), "sh", "-c", program)
		w.until("ready")
		var c Checkpoint
		w.lam(&c, "checkpoint", "--kill", "--pid", pidArg(l), "--out", "ckpt")
		l.wantEnd(128 + int(unix.SIGKILL))
		want := "ready\n750\n700\n640\none\ntwo\none\ntwo\n"
		if gone {
			w.elsewhere(nil)
		} else {
			if err := os.Chmod(filepath.Join(w.dir, "tmp/a"), 0o710); err != nil {
				t.Fatal(err)
			}
			want = strings.Replace(want, "750", "710", 1)
		}
		l = w.start("restart", "--files", "truncate", "ckpt")
		w.open()
		l.wantEnd(0)
		if got := w.text(); got != want {
			t.Errorf("missing %v: output %q, want %q", gone, got, want)
		}
	}
}

// elsewhere leaves an empty directory tmp, and nothing in /dev/shm of what the
// program of an image had there.
func (w *world) elsewhere(m *image.Manifest) {
	w.t.Helper()
	tmp := filepath.Join(w.dir, "tmp")
	err := errors.Join(os.RemoveAll(tmp), os.Mkdir(tmp, 0o700))
	for i := 0; m != nil && i < len(m.Objects); i++ {
		if o := &m.Objects[i]; o.Kind == image.ObjectShm {
			if gone := os.Remove(o.Name); !errors.Is(gone, fs.ErrNotExist) {
				err = errors.Join(err, gone)
			}
		}
	}
	if err != nil {
		w.t.Fatal(err)
	}
}
