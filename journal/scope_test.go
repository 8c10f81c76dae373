package journal

import (
	"os"
	"slices"
	"strings"
	"testing"
)

func TestScope(t *testing.T) {
	r := &rig{T: t, dir: t.TempDir()}
	for _, dir := range []string{"home/run", "home/.cache/run", "scratch", "other", "conda", "apps/bin"} {
		r.ok(os.MkdirAll(r.dir+"/"+dir, 0o700))
	}
	for link, to := range map[string]string{"scratch": "scratch", "run/out": "other", ".conda": "conda"} {
		r.ok(os.Symlink(r.dir+"/"+to, r.dir+"/home/"+link))
	}
	for _, dir := range []string{r.dir + "/apps", r.dir + "/apps/bin"} {
		r.ok(os.Chmod(dir, 0o500))
		t.Cleanup(func() { r.ok(os.Chmod(dir, 0o700)) })
	}
	readOnly := "@/home"
	if os.Geteuid() == 0 {
		readOnly = "@/apps/bin"
	}
	paths := func(text string) []string { return strings.Fields(strings.ReplaceAll(text, "@", r.dir)) }
	for _, c := range []struct {
		work, named, home, want string
		unseen                  int
	}{
		{"@/home", "", "@/home", "@/home", 0},
		{"@/home/run", "", "@/home", "@/home/run", 0},
		{"/var/tmp", "", "/nowhere", "/var/tmp", 0},
		{"@/apps/bin", "", "@/home", readOnly, 0},
		{"/", "", "@/home", "@/home", 0},
		{"/", "@/other", "@/home", "@/other", 0},
		{"/ /", "", "/nowhere", "", 1},
		{"/dev/shm", "", "@/home", "@/home", 1},
	} {
		got, unseen := Scope(paths(c.work), paths(c.named), paths(c.home)[0])
		if !slices.Equal(got.Dirs, paths(c.want)) || len(unseen) != c.unseen {
			t.Errorf("%+v: %q, %q", c, got.Dirs, unseen)
		}
		if len(got.Exempt) > 0 {
			t.Errorf("%+v: exempts %q", c, got.Exempt)
		}
	}
}
