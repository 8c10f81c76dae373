package chaos

import (
	"os"
	"testing"

	"github.com/lampause/lampause/job"
)

func TestOutsiderNoticesHarm(t *testing.T) {
	for name, harm := range map[string]func(string) error{
		"none": func(string) error { return nil }, "removed": os.Remove, "cut": func(path string) error { return os.Truncate(path, 1) },
	} {
		o := NewOutsider(t.TempDir(), os.Getuid(), 1)
		for range 100 {
			if err := o.Step(); err != nil {
				t.Fatal(err)
			}
		}
		if err := harm(o.files[0].path); err != nil {
			t.Fatal(err)
		}
		if err := o.Collect(); (err == nil) != (name == "none") {
			t.Errorf("%s: %v", name, err)
		}
	}
	if v := New(1).Judge(End{Code: job.ExitNoNodes, Harmed: true}); v != Wrong {
		t.Errorf("harm to others is %q", v)
	}
}
