package logfile

import (
	"bytes"
	"encoding/json"
	"fmt"
	"log"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/rs/zerolog"
)

// A log never gets much longer than it may, has whole lines, and the newest ones.
func TestCut(t *testing.T) {
	const most = 1000
	name := filepath.Join(t.TempDir(), "log")
	f, err := os.OpenFile(name, os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = f.Close() }()
	for i := range 500 {
		if _, err := fmt.Fprintf(f, "line %d\n", i); err != nil {
			t.Fatal(err)
		}
		if err := cut(name, most); err != nil {
			t.Fatal(err)
		}
		text, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		if len(text) > most || !strings.HasSuffix(string(text), fmt.Sprintf("line %d\n", i)) {
			t.Fatalf("%d bytes:\n%s", len(text), text)
		}
		for line := range strings.Lines(string(text)) {
			if !strings.HasPrefix(line, "line ") && !json.Valid([]byte(line)) {
				t.Fatalf("%q", line)
			}
		}
	}
	if err := cut("/dev/null", most); err != nil {
		t.Error(err)
	}
}

// What a library says to the standard logger is an entry like any other.
func TestTakeStandard(t *testing.T) {
	defer log.SetOutput(log.Writer())
	defer log.SetFlags(log.Flags())
	var out bytes.Buffer
	TakeStandard(zerolog.New(&out))
	log.Printf("httputil: ReverseProxy read error: %q", "reset")
	var entry struct{ Level, Message string }
	if err := json.Unmarshal(out.Bytes(), &entry); err != nil || entry.Level != "info" || entry.Message != `httputil: ReverseProxy read error: "reset"` {
		t.Errorf("%s: %v", &out, err)
	}
}
