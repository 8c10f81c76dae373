package migrate_test

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/rs/zerolog"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/migrate"
	"github.com/lampause/lampause/test/progtest"
)

// TestOtherKernel restarts a program as on a kernel whose vdso differs, twice in a
// row: the program reads the clock through the functions that it knows.
func TestOtherKernel(t *testing.T) {
	out := output(t)
	n := namespace(t)
	p := spawn(t, n, out, progtest.Build(t, "../process/ptrace/testdata/waits.c"), "1500")
	until(t, out, "ready")
	pid := p.Outer
	for range 2 {
		dir := filepath.Join(t.TempDir(), "image")
		capture(t.Context(), t, pid, dir)
		img, err := image.OpenAt(dir)
		if err != nil {
			t.Fatal(err)
		}
		here, err := image.LocalHost()
		if err != nil {
			t.Fatal(err)
		}
		here.VDSO = "another"
		n = namespace(t)
		s, end := seedWithEnd(t, n)
		r, err := migrate.Restore(t.Context(), migrate.Config{
			Log: zerolog.Nop(), Seeds: []int{s}, Sources: newStdio(t, out), Owner: &here,
		}, img)
		end()
		if err != nil {
			t.Fatal(err)
		}
		pid = r.PIDs()[2000]
		if err := r.Release(t.Context()); err != nil {
			t.Fatal(err)
		}
		_ = img.Close()
	}
	wantExit(t, n, 2000)
	if got := contents(t, out); !strings.HasSuffix(got, "fine\n") {
		t.Errorf("program said %q", got)
	}
}
