package filever

import (
	"os"
	"path/filepath"
	"syscall"
	"testing"
)

func TestCompare(t *testing.T) {
	stamped, sampled := Version{Size: 4, Mtime: 1}, Version{Size: 4, Mtime: 1, Sum: "a"}
	whole := Version{Size: 4, Mtime: 1, Sum: "a", Whole: true}
	for name, c := range map[string]struct {
		then, now Version
		want      Verdict
	}{
		"no sum":                 {stamped, stamped, Same},
		"no sum, touched":        {stamped, Version{Size: 4, Mtime: 2}, Unknown},
		"no sum, longer":         {stamped, Version{Size: 5, Mtime: 1}, Unknown},
		"no sum, shorter":        {stamped, Version{Size: 3, Mtime: 1}, Changed},
		"samples":                {sampled, sampled, Same},
		"samples, touched":       {sampled, Version{Size: 4, Mtime: 2, Sum: "a"}, Unknown},
		"samples, longer":        {sampled, Version{Size: 5, Mtime: 2, Sum: "a"}, Appended},
		"samples differ":         {sampled, Version{Size: 4, Mtime: 1, Sum: "b"}, Changed},
		"touched":                {whole, Version{Size: 4, Mtime: 2, Sum: "a"}, Same},
		"longer":                 {whole, Version{Size: 5, Mtime: 2, Sum: "a"}, Appended},
		"longer and overwritten": {whole, Version{Size: 5, Mtime: 2, Sum: "b"}, Changed},
		"time set back":          {whole, Version{Size: 4, Mtime: 1, Sum: "b"}, Changed},
		"was empty":              {Version{Whole: true}, Version{Size: 1}, Appended},
		"removed":                {whole, Version{Err: &os.PathError{Err: syscall.ENOENT}}, Gone},
		"directory replaced":     {whole, Version{Err: syscall.ENOTDIR}, Gone},
		"unreadable":             {whole, Version{Size: 4, Mtime: 1, Sum: "a", Err: syscall.EIO}, Unknown},
		"was unreadable":         {Version{Err: syscall.EIO}, Version{}, Unknown},
	} {
		if got := Compare(c.then, c.now); got != c.want {
			t.Errorf("%s: verdict %d, want %d", name, got, c.want)
		}
	}
}

func TestAt(t *testing.T) {
	contents := func(f *os.File, size int64) (string, error) {
		b := make([]byte, size)
		_, err := f.ReadAt(b, 0)
		return string(b), err
	}
	write := func(text string) func(string) error {
		return func(path string) error { return os.WriteFile(path, []byte(text), 0o600) }
	}
	for name, c := range map[string]struct {
		create func(path string) error
		want   Verdict
	}{
		"same":    {write("old"), Same},
		"longer":  {write("older"), Appended},
		"other":   {write("new"), Changed},
		"shorter": {write("o"), Changed},
		"missing": {func(string) error { return nil }, Gone},
		"FIFO":    {func(path string) error { return syscall.Mkfifo(path, 0o600) }, Gone},
		"loop":    {func(path string) error { return os.Symlink(path, path) }, Unknown},
	} {
		path := filepath.Join(t.TempDir(), "f")
		if err := c.create(path); err != nil {
			t.Fatal(err)
		}
		if got := Compare(Version{Size: 3, Sum: "old", Whole: true}, At(path, 3, contents)); got != c.want {
			t.Errorf("%s: verdict %d, want %d", name, got, c.want)
		}
	}
}
