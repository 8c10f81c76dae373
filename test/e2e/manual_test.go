package e2e

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"testing"
	"time"

	"github.com/lampause/lampause/test/manualtest"
	"github.com/lampause/lampause/test/tier"
)

// TestManualExamples runs the examples that need only one machine.
func TestManualExamples(t *testing.T) {
	tier.Cluster(t)
	asOneUser(t, func(t *testing.T, u user) {
		for _, name := range []string{"README.md", "docs/guide/start.md", "docs/guide/choose.md", "docs/guide/program.md", "docs/guide/files.md", "docs/files.md"} {
			t.Run(filepath.Base(name), func(t *testing.T) {
				t.Parallel() // the examples mostly sleep
				page := manualtest.Read(t, "../../"+name)
				c := prepare(t, u)
				c.must("/bin/mkdir", "work")
				if name == "README.md" { // its reader is in a checkout
					if err := os.CopyFS(c.dir+"/work/examples", os.DirFS("../../examples")); err != nil {
						t.Fatal(err)
					}
				}
				c.startExamples(page).wantOutputOf(page)
			})
		}
	})
}

// TestManualExamplesOnHosts runs the examples for hosts with sshd, and cuts the power of h2 where the page says so.
func TestManualExamplesOnHosts(t *testing.T) {
	tier.Site(t)
	page := manualtest.Read(t, "../../docs/guide/cluster.md")
	buildSum := regexp.MustCompile(`(?ms)^cat >sum\.c .*?^mpicc .*?$`).FindString(manualtest.Read(t, "../../docs/guide/start.md").Script)
	asOneUser(t, func(t *testing.T, u user) {
		m := switchOn(t, u, 4)
		// The reader's plain ssh reaches the hosts, and the program of the first page is built.
		m.must("/bin/bash", "-ec", `mkdir ~/bin ~/work
			printf '#!/bin/sh\nexec /usr/bin/%s "$@"\n' "$0" >~/bin/ssh
			chmod +x ~/bin/ssh
			cd ~/work
			`+buildSum, m.launcher)
		m.env = append(m.env, "PATH="+m.dir+"/bin:"+m.bins+":"+os.Getenv("PATH"))

		r := m.startExamples(page)
		announced := regexp.MustCompile(`LAM_RUNTIME_DIR=[\w/.-]+`)
		m.await(2*time.Minute, "the private cluster of mpirun", func() bool { return r.ended() || announced.MatchString(r.out.String()) })
		if setting := announced.FindString(r.out.String()); setting != "" {
			private := *m.cluster
			private.env = append(slices.Clip(m.env), setting)
			private.awaitEpoch(1, 0)
			m.do("fail h2")
		}
		r.wantOutputOf(page)
	})
}

// startExamples runs the script of a page in the user's directory "work".
func (c *cluster) startExamples(page manualtest.Page) *run {
	c.t.Helper()
	return c.startCommand(4*time.Minute, "/bin/bash", "-ec", "cd ~/work\n"+page.Script)
}

// wantOutputOf waits for the script of a page, which has to succeed and print what the page shows.
func (r *run) wantOutputOf(page manualtest.Page) {
	r.c.t.Helper()
	code, out := r.wait()
	if code != 0 {
		r.c.t.Fatalf("exit status %d, and this output:\n%s", code, out)
	}
	page.Check(r.c.t, out)
}
