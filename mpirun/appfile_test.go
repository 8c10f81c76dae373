package mpirun

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/job"
)

func TestAppFileAsSaved(t *testing.T) {
	const want = "-n 1 a x#y : -n 2 b"
	path := filepath.Join(t.TempDir(), "app")
	for text, forLauncher := range map[string]string{
		"-n 1 a x#y # the master\n\n# workers\n-n 2 b\n": "--app " + path,
		"\ufeff-n 1 a x#y\r\n-n 2 b\r\n":                 want,
		"-n 1 a x#y :\r  -n\u00a02\tb":                   want,
	} {
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		if got, err := readPrograms(path); err != nil || strings.Join(got, " ") != want {
			t.Errorf("%q: %q, %v", text, got, err)
		}
		l, err := parseLaunched(launchers()[0], []string{"--app", path}, nil)
		if err != nil || l.slots != 3 || strings.Join(l.args, " ") != forLauncher {
			t.Errorf("%q: the launcher gets %q, %d slots, %v", text, l.args, l.slots, err)
		}
	}
	if _, err := readPrograms("/dev/zero"); apierror.ExitCode(err) != job.ExitConfig {
		t.Errorf("an endless file: %v", err)
	}
}

// FuzzAppFile: a comment at the end of each line changes nothing.
func FuzzAppFile(f *testing.F) {
	f.Add("-n 1 a # b\n:\n-n 2 c :\n")
	f.Fuzz(func(t *testing.T, text string) {
		plain, commented := programsIn(text), programsIn(strings.ReplaceAll(text, "\n", " # : x\n"))
		if !slices.Equal(plain, commented) {
			t.Errorf("%q, with comments %q", plain, commented)
		}
	})
}
