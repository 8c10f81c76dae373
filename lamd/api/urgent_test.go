package api

import (
	"os"
	"os/exec"
	"strconv"
	"testing"

	"github.com/lampause/lampause/test/progtest"
	"github.com/lampause/lampause/test/sitetest"
	"github.com/lampause/lampause/test/tier"
)

// urgent_group may be a group that only the site's name service knows.
func TestGroupOfNameService(t *testing.T) {
	tier.Site(t)
	const onHost = "LAM_TEST_ON_HOST"
	if os.Getenv(onHost) != "" {
		if id, err := groupID(t.Context(), sitetest.ProjectName); id != strconv.Itoa(sitetest.ProjectGID) {
			t.Errorf("group %q, %v", id, err)
		}
		return
	}
	if os.Getuid() != 0 {
		t.Skip("only a site of root has a second group")
	}
	site := sitetest.New(t, t.TempDir())
	cmd := exec.CommandContext(t.Context(), "unshare", "--mount", site.HostScript(), os.Args[0], "-test.v", "-test.run=^"+t.Name()+"$")
	cmd.Env = append(os.Environ(), onHost+"=1")
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	progtest.RelaySkips(t, out)
}
