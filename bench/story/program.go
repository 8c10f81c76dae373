package story

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/lampause/lampause/bench"
	"github.com/lampause/lampause/mpi/mpilib"
	"github.com/lampause/lampause/mpi/mpilib/mpich"
)

// prepare builds or finds the program, and finds its launcher.
func (t *teller) prepare(ctx context.Context) error {
	t.story.Command = t.Command
	if len(t.Command) == 0 {
		if err := bench.Build(ctx, t.dir, t.Kernel); err != nil {
			return err
		}
		// The kernel prints to a file, which is rolled back with the job. On its standard output,
		// what comes between the last checkpoint and the end of a run is printed again.
		t.Command = []string{"sh", "-c", `exec "$0" >printed.$PMI_RANK`, filepath.Join(t.dir, t.Kernel)}
		t.story.Command, t.Title, t.Result, t.timed = []string{t.Kernel}, cmp.Or(t.Title, t.Kernel), "printed.0", true
	}
	path, err := exec.LookPath(t.Command[0])
	if err == nil {
		path, err = filepath.Abs(path)
	}
	if err != nil {
		return fmt.Errorf("find the program: %w; install it, or give its path", err)
	}
	t.Command = slices.Concat([]string{path}, t.Command[1:])
	t.story.Title, t.story.Ranks = cmp.Or(t.Title, filepath.Base(path)), t.Ranks
	return t.findLauncher(ctx, path)
}

// findLauncher chooses how the plain job is started: as much like on separate nodes as its
// MPI allows, so that the price is not that of the network.
func (t *teller) findLauncher(ctx context.Context, path string) error {
	n, search := strconv.Itoa(t.Ranks), os.Getenv("LD_LIBRARY_PATH")
	path = cmp.Or(mpilib.Python(ctx, path, os.Environ()), path)
	if mpilib.File(path, search) != "" {
		launcher, err := mpilib.Launcher(path, search)
		t.story.Launcher, t.story.Transport = "Open MPI's mpirun", "TCP"
		t.own = []string{
			launcher, "--allow-run-as-root", "--host", "localhost:" + n, "-n", n,
			"--mca", "pml", "ob1", "--mca", "btl", "tcp,self", "--mca", "btl_tcp_if_include", "lo",
			"--mca", "odls_base_sigkill_timeout", "0", // else a killed job lingers for seconds
		}
		return err
	}
	launcher, err := mpich.Launcher(ctx)
	if err != nil {
		return fmt.Errorf("%w; on Debian or Ubuntu: %s", err, mpich.Install)
	}
	// Over TCP, MPICH may hang in MPI_Finalize under its own launcher. NOLOCAL has it add
	// up in the same order as on separate nodes, which decides the last digit.
	t.story.Launcher, t.story.Transport = "MPICH's mpiexec", "shared memory"
	t.own = []string{launcher, "-n", n, "-genv", "MPIR_CVAR_NOLOCAL", "1"}
	return nil
}

// finish returns when a launcher ended, in seconds after began. If it did not succeed, the error has the last
// output of both streams, as programs complain on either.
func finish(r *bench.Run, began time.Time) (float64, error) {
	o, err := r.Wait()
	if err == nil && o.Code != 0 {
		err = fmt.Errorf("exit status %d\n%s", o.Code, strings.TrimSpace(tail(o.Stdout)+"\n"+tail(o.Stderr)))
	}
	return r.Began.Add(o.Elapsed).Sub(began).Seconds(), err
}

func tail(text string) string {
	lines := strings.Split(strings.TrimSpace(text), "\n")
	return strings.Join(lines[max(0, len(lines)-10):], "\n")
}

// keep saves under name what a job has computed in the directory work.
func (t *teller) keep(name, work string) error {
	from, to := filepath.Join(work, t.Result), filepath.Join(t.dir, name)
	if fi, err := os.Stat(from); err != nil || !fi.Mode().IsRegular() || fi.Size() == 0 {
		return fmt.Errorf("the program has ended and written nothing to %s; --result names a file that it writes in its working directory", t.Result)
	}
	if !t.timed {
		return copyFile(from, to)
	}
	text, err := os.ReadFile(from)
	if err != nil {
		return err
	}
	return os.WriteFile(to, []byte(bench.Digits(string(text))), 0o600)
}

func copyFile(from, to string) error {
	in, err := os.Open(from)
	if err != nil {
		return err
	}
	defer func() { _ = in.Close() }() // read only
	out, err := os.Create(to)
	if err != nil {
		return err
	}
	_, err = io.Copy(out, in)
	return errors.Join(err, out.Close())
}

// compare does what cmp does.
func compare(a, b string) (Result, error) {
	var in [2]*bufio.Reader
	for i, path := range []string{a, b} {
		f, err := os.Open(path)
		if err != nil {
			return Result{}, fmt.Errorf("compare: %w", err)
		}
		defer func() { _ = f.Close() }() // read only
		in[i] = bufio.NewReader(f)
	}
	for n := int64(0); ; n++ {
		x, errX := in[0].ReadByte()
		y, errY := in[1].ReadByte()
		if errX == nil && errY == nil && x == y {
			continue
		}
		for _, err := range []error{errX, errY} {
			if err != nil && !errors.Is(err, io.EOF) {
				return Result{}, fmt.Errorf("compare: %w", err)
			}
		}
		return Result{Equal: errX != nil && errY != nil, Bytes: n}, nil
	}
}
