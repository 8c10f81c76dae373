package config

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestFileAsSaved(t *testing.T) {
	noEnv := func(string) string { return "" }
	path := filepath.Join(t.TempDir(), "config.toml")
	for _, text := range []string{"\ufeffspares = 2\r\nclass = 'low'\r\n", "# site\rspares=2 # two\r\tclass  = \"low\""} {
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		if s, err := LoadFiles(noEnv, path); err != nil || s.Get("LAM_SPARES") != "2" || s.Get("LAM_CLASS") != "low" {
			t.Errorf("%q: %+v, %v", text, s, err)
		}
	}
	if _, err := LoadFiles(noEnv, "/dev/zero"); err == nil || !strings.Contains(err.Error(), "/dev/zero: larger than the limit of 1 MiB") {
		t.Errorf("an endless file: %v", err)
	}
}
