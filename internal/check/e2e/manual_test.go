package e2e

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/lampause/lampause/internal/check/tier"
)

// TestManualExamples runs the blocks marked "sh" of each page as one script. It has to print the
// lines of the blocks marked "output" in their order, where "..." stands for any text.
func TestManualExamples(t *testing.T) {
	tier.Cluster(t)
	asOneUser(t, func(t *testing.T, u user) {
		for _, name := range []string{"README.md", "docs/start.md", "docs/program.md"} {
			t.Run(filepath.Base(name), func(t *testing.T) {
				t.Parallel() // the examples mostly sleep
				page, err := os.ReadFile("../../../" + name)
				if err != nil {
					t.Fatal(err)
				}
				c := prepare(t, u)
				c.must("/bin/mkdir", "work")
				if name == "README.md" { // its reader is in a checkout
					if err := os.CopyFS(c.dir+"/work/examples", os.DirFS("../../../examples")); err != nil {
						t.Fatal(err)
					}
				}
				script := "exec 2>&1; cd work\n" + fencedBlocks(t, page, "sh")
				want := strings.NewReplacer(`\.\.\.`, ".*", "\n", `\n(?:.*\n)*`).Replace(regexp.QuoteMeta(fencedBlocks(t, page, "output")))
				code, out := c.startCommand(2*time.Minute, "/bin/bash", "-ec", script).wait()
				if code != 0 || !regexp.MustCompile("(?m)^"+want).MatchString(out) {
					t.Errorf("exit status %d, and this output:\n%s\nwant 0, and:\n%s", code, out, fencedBlocks(t, page, "output"))
				}
			})
		}
	})
}

// fencedBlocks joins the code blocks of one kind, of which a page must have some.
func fencedBlocks(t *testing.T, page []byte, kind string) string {
	t.Helper()
	var text []byte
	for _, m := range regexp.MustCompile("(?ms)^```"+kind+"\n(.*?)^```$").FindAllSubmatch(page, -1) {
		text = append(text, m[1]...)
	}
	if len(text) == 0 {
		t.Fatalf("the page has no block marked %q", kind)
	}
	return string(text)
}
