package system

import (
	"os"
	"path/filepath"
	"testing"
	"time"
)

// TestDescribe: any batch system by what a person knows of it.
func TestDescribe(t *testing.T) {
	dir := t.TempDir()
	env := map[string]string{"PBS_JOBID": "77[3].server", "PBS_O_WORKDIR": "/home/x"}
	d, err := describe(Settings{
		TimeLeft: "echo 1:02:03", Requeue: "touch " + filepath.Join(dir, "again"),
	}, func(k string) string { return env[k] })
	if err != nil {
		t.Fatal(err)
	}
	j, err := d.Job(t.Context())
	if err != nil || j.ID != "job-77_3_.server" || d.Home() != "/home/x" {
		t.Errorf("%+v %v", j, err)
	}
	o, err := d.Outlook(t.Context())
	if want := time.Hour + 2*time.Minute + 3*time.Second; err != nil || o.Left != want {
		t.Errorf("%+v %v", o, err)
	}
	if err := d.Requeue(t.Context(), false); err != nil {
		t.Error(err)
	}
	if _, err := os.Stat(filepath.Join(dir, "again")); err != nil {
		t.Error(err)
	}
	for text, want := range map[string]time.Duration{"90": 90 * time.Second, "2:00": 2 * time.Minute, "1:00:00": time.Hour, "90m": 90 * time.Minute} {
		if got, err := ParseClock(text); err != nil || got != want {
			t.Errorf("%q: %v %v", text, got, err)
		}
	}
	for _, text := range []string{"", "soon", "-5", "1:2:3:4"} {
		if got, err := ParseClock(text); err == nil {
			t.Errorf("%q: %v", text, got)
		}
	}
	if _, err := describe(Settings{TimeLeft: "soon"}, os.Getenv); err == nil {
		t.Error("a word is neither a time nor a command")
	}
}
