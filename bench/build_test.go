package bench

import (
	"context"
	"errors"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/lampause/lampause/mpi/mpilib/mpich"
	"github.com/lampause/lampause/test/progtest"
	"github.com/lampause/lampause/test/tier"
)

func TestKernelsVerifyUnderHydra(t *testing.T) {
	tier.Cluster(t)
	progtest.NeedMPI(t)
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	dir := t.TempDir()
	programs := []string{"ep.S", "cg.S", "is.S", "mg.S", "ft.S"}
	if tier.Turn(t, "class W") {
		programs = append(programs, "cg.W", "mg.W", "is.W")
	}
	if err := Build(ctx, dir, programs...); err != nil {
		t.Fatal(err)
	}
	for _, name := range programs {
		for _, ranks := range tier.Pick([]string{"1", "2", "4"}, []string{"1", "2"}) {
			t.Run(name+"/"+ranks, func(t *testing.T) {
				first := hydra(ctx, t, ranks, filepath.Join(dir, name))
				if !strings.Contains(first, "VERIFICATION SUCCESSFUL") {
					t.Fatalf("no verification in\n%s", first)
				}
				if strings.HasSuffix(name, "W") {
					return
				}
				if second := hydra(ctx, t, ranks, filepath.Join(dir, name)); Digits(first) != Digits(second) {
					t.Errorf("digits differ:\n%s\n%s", first, second)
				}
			})
		}
	}
}

// The simulated applications wait for a neighbour hundreds of times, and with more ranks
// than cores each wait is a turn of the scheduler. So only two ranks run twice.
func TestApplicationsVerifyUnderHydra(t *testing.T) {
	tier.Cluster(t)
	progtest.NeedMPI(t)
	for kernel := range strings.FieldsSeq(flows) {
		t.Run(kernel, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
			defer cancel()
			dir, name := t.TempDir(), kernel+".S"
			if err := Build(ctx, dir, name); err != nil {
				t.Fatal(err)
			}
			said := map[string]string{}
			for _, ranks := range tier.Pick([]string{"1", "2", "2", "4"}, []string{"2", "2"}) {
				out := Digits(hydra(ctx, t, ranks, filepath.Join(dir, name)))
				if !strings.Contains(out, name+" VERIFICATION SUCCESSFUL") {
					t.Errorf("no verification in\n%s", out)
				}
				if first, ok := said[ranks]; ok && first != out {
					t.Errorf("digits differ:\n%s\n%s", first, out)
				}
				said[ranks] = out
			}
		})
	}
}

func hydra(ctx context.Context, t *testing.T, ranks, program string, args ...string) string {
	t.Helper()
	out, err := exec.CommandContext(ctx, progtest.NeedMPI(t), append([]string{"-n", ranks, program}, args...)...).Output()
	if err != nil {
		t.Fatalf("%s on %s ranks: %v\n%s", program, ranks, err, out)
	}
	return string(out)
}

func TestBallastIsDeterministic(t *testing.T) {
	progtest.NeedMPI(t)
	dir := t.TempDir()
	if err := Build(t.Context(), dir, Ballast); err != nil {
		t.Fatal(err)
	}
	a := hydra(t.Context(), t, "2", filepath.Join(dir, Ballast), "4", "64", "50", "10")
	b := hydra(t.Context(), t, "2", filepath.Join(dir, Ballast), "4", "64", "50", "10")
	if Digits(a) != Digits(b) || !strings.Contains(a, "digest ") {
		t.Errorf("not the same digest twice:\n%s\n%s", a, b)
	}
	// The overhead part needs less than 1 KB in a step. Once it had all memory rewritten.
	none := hydra(t.Context(), t, "2", filepath.Join(dir, Ballast), "4", "0", "50")
	some := hydra(t.Context(), t, "2", filepath.Join(dir, Ballast), "4", "0.001", "50")
	if Digits(none) == Digits(some) {
		t.Errorf("a fraction of a word in each step changes nothing:\n%s", some)
	}
}

func TestBuildRefuses(t *testing.T) {
	for _, name := range []string{"cg", "cg.Z", "ua.A", "cg.AB", "../x"} {
		if err := Build(t.Context(), t.TempDir(), name); err == nil || !strings.Contains(err.Error(), name) {
			t.Errorf("%q: %v, want a refusal that names it", name, err)
		}
	}
	t.Setenv("PATH", t.TempDir())
	if err := Build(t.Context(), t.TempDir(), "cg.S"); !errors.Is(err, mpich.ErrMissing) {
		t.Errorf("without MPICH: %v, want ErrMissing", err)
	}
}

func TestDigits(t *testing.T) {
	if got := Digits("a\n# time 3\nb\n#x"); got != "a\nb\n" {
		t.Errorf("got %q", got)
	}
}
