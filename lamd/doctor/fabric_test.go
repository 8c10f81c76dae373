package doctor

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

func TestFabric(t *testing.T) {
	for _, c := range []struct {
		exit    int
		adapter bool
		memlock uint64
		cure    string
	}{
		{0, true, lowMemlock, ""},
		{0, true, 64 << 10, "64 kB"},
		{noDevice, false, 64 << 10, ""},
		{noDevice, true, lowMemlock, "libibverbs"},
		{1, true, unix.RLIM_INFINITY, "LAM_FABRIC_DEVICE"},
		{1, true, lowMemlock, "ulimit -l"},
		{wrongSetting, true, lowMemlock, "this variable"},
	} {
		program := filepath.Join(t.TempDir(), "check")
		if err := os.WriteFile(program, fmt.Appendf(nil, "#!/bin/sh\necho its line; exit %d\n", c.exit), 0o700); err != nil {
			t.Fatal(err)
		}
		r := tryFabric(t.Context(), program, c.adapter, c.memlock)
		if r.Detail != "its line" || r.Status == Missing || (r.Status == OK) != (c.cure == "") || !strings.Contains(r.Cure, c.cure) {
			t.Errorf("%+v: %+v", c, r)
		}
	}
}

func TestLargestJob(t *testing.T) {
	for port, want := range map[string]string{"a (131072 queue pairs)": " 9 nodes of 128 ", "a (262144 queue pairs): b": " 17 nodes ", "a (16383 queue pairs)": "too few"} {
		if got := largestJob(port, 128); !strings.Contains(got, want) {
			t.Errorf("%s: %q, want %q", port, got, want)
		}
	}
}
