package cli

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/lampause/lampause/cli/cmdline"
)

// TestBenchScaleFromAFile: what one run prints as JSON is enough for the next, whose table says what it is.
func TestBenchScaleFromAFile(t *testing.T) {
	file := filepath.Join(t.TempDir(), "scale.json")
	text := []byte(`{"measured": {"cores": 2, "clusters": {"2": {"copy": 1}, "4": {"copy": 2}}}}`)
	for _, format := range []string{cmdline.FormatJSON, cmdline.FormatTable} {
		if err := os.WriteFile(file, text, 0o600); err != nil {
			t.Fatal(err)
		}
		var out, said bytes.Buffer
		a := &App{cmdline.Invocation{Output: cmdline.Output{Stdout: &out, Stderr: &said}}}
		if code := a.Run(t.Context(), []string{"bench", "scale", "--from", file, "--nodes", "20", "-o", format}); code != 0 {
			t.Fatalf("exit %d: %s", code, &said)
		}
		text = out.Bytes()
	}
	if got := string(text); !strings.HasPrefix(got, "SIMULATION") || !strings.Contains(got, "\n20 ") || !strings.Contains(got, "2.0 / 2.0") {
		t.Errorf("printed:\n%s", got)
	}
}
