package limits

import (
	"math"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/lampause/lampause/job"
)

// What a process hands on is what a shell says that it has, also where Go has raised its
// own limit; so are the options of ulimit that people are told.
func TestOwn(t *testing.T) {
	got, err := Own(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	kib := map[string]uint64{"fsize": 1024, "data": 1024, "stack": 1024, "rss": 1024, "memlock": 1024, "as": 1024, "core": 1024}
	for number, r := range names() {
		if r.name == "rttime" { // an option of newer shells
			continue
		}
		out, err := exec.CommandContext(t.Context(), "bash", "-c", "ulimit -S -"+r.option).Output()
		if err != nil {
			t.Fatalf("%s: %v", Name(number), err)
		}
		want := uint64(math.MaxUint64)
		if text := strings.TrimSpace(string(out)); text != "unlimited" {
			if want, err = strconv.ParseUint(text, 10, 64); err != nil {
				t.Fatal(err)
			}
			want *= max(kib[r.name], 1)
		}
		if got[r.name].Soft != want {
			t.Errorf("%s: %d, want %d", Name(number), got[r.name].Soft, want)
		}
		if l := Numbered(got)[number]; l.Cur != want || l.Max != got[r.name].Hard {
			t.Errorf("%s by its number: %+v", Name(number), l)
		}
	}
}

func TestAbove(t *testing.T) {
	const many = math.MaxUint64
	want := job.Limits{"nofile": {Soft: 1024, Hard: many}, "stack": {Soft: many, Hard: many}, "nproc": {Soft: 9, Hard: 9}, "rss": {Soft: 9, Hard: 9}}
	for _, c := range []struct {
		node job.Limits
		want []string
	}{
		{nil, nil},
		{job.Limits{"nofile": {Hard: 1024}, "stack": {Hard: many}, "nproc": {Hard: 1}, "rss": {Hard: 1}}, nil},
		{job.Limits{"nofile": {Hard: 1000}, "stack": {Hard: 8}}, []string{"stack (ulimit -s) 8", "nofile (ulimit -n) 1000"}},
	} {
		if got := Above(want, c.node); !slices.Equal(got, c.want) {
			t.Errorf("%+v: %q, want %q", c.node, got, c.want)
		}
	}
}
