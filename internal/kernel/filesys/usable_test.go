package filesys

import (
	"errors"
	"os"
	"strings"
	"testing"
)

func TestFindUsable(t *testing.T) {
	top := t.TempDir()
	if err := errors.Join(os.Mkdir(top+"/own", 0o700), os.Symlink("own", top+"/link"), os.Mkdir(top+"/open", 0o700), os.Chmod(top+"/open", 0o777)); err != nil { //nolint:gosec // others can write
		t.Fatal(err)
	}
	for dir, want := range map[string]string{
		top + "/new": top + "/new", top + "/own": top + "/own", top + "/link": top + "/link-", top + "/open": top + "/open-", "/proc/new": top + "/new",
	} {
		if got := FindUsable(dir, "/sys", top); !strings.HasPrefix(got, want) || (got == want) == strings.HasSuffix(want, "-") {
			t.Errorf("%s: %s, want %s", dir, got, want)
		}
	}
}
