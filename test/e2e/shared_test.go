package e2e

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/test/progtest"
	"github.com/lampause/lampause/test/tier"
)

// A job's checkpoints are in a directory that all hosts see, and nowhere else when its cluster
// is gone. Other hosts go on from the older one, and the job ends with the output and the files
// of an undisturbed run. The daemons are root's, and the job is another user's.
func TestOtherHostsGoOn(t *testing.T) {
	tier.Site(t)
	t.Parallel()
	asUsers(t, func(t *testing.T, u user) {
		if u.cred != nil && os.Getenv("LAM_TEST_LONG") == "" {
			t.Skip("the job is an ordinary user's above")
		}
		m := switchOn(t, u, 4)
		m.bootFor("h1,h2", u)
		writers := filepath.Join(m.dir, "writers")
		if err := progtest.BuildMPI(t.Context(), ".", writers, "-O1", "testdata/writers.c"); err != nil {
			t.Fatal(err)
		}
		in := func(name, steps, pause string) []string {
			dir := filepath.Join(m.dir, name)
			m.must("/bin/mkdir", dir)
			return []string{"-n", "2", "-ppn", "1", "--on-failure", "abort", "--ckpt-interval", "500ms", "-wdir", dir, writers, steps, pause}
		}
		want := m.mpirun(time.Minute, in("calm", "150", "0")...)

		r := m.start(3*time.Minute, in("run", "150", "60000")...)
		m.awaitEpoch(2, 0)
		shared := filepath.Join(m.dir, "ck")
		var stored control.Checkpointed
		if err := json.Unmarshal([]byte(m.must("lam", "checkpoint", "2", "--to", shared, "-o", "json")), &stored); err != nil {
			t.Fatal(err)
		}
		m.awaitEpoch(2, stored.Epoch+2) // the nodes drop the epoch
		m.must("lam", "vacate", "2", "--to", shared)
		if code, _ := r.wait(); code != job.ExitCheckpoint {
			t.Errorf("vacated: exit code %d\n%s", code, r.err.String())
		}
		m.uid = u.uid
		m.must("lam", "halt", "--purge")

		m.host = "h3"
		m.bootFor("h3,h4", u)
		m.mpirun(time.Minute, "-n", "1", "hello") // has the number that the job's reference had
		attach := m.command(2*time.Minute, "lam", "restart", fmt.Sprintf("%s@%d", shared, stored.Epoch), "--attach")
		var said strings.Builder
		attach.Stderr = &said
		out, err := attach.Output()
		if got := withoutComments(string(out)); err != nil || got != want {
			t.Errorf("restarted: %v, output %q, want %q\n%s", err, got, want, said.String())
		}
		m.sameAsCalm("run")
		m.uid = u.uid
		m.must("lam", "halt", "--purge")
	})
}

// bootFor boots hosts as a user. Commands after it are an ordinary user's.
func (m *machines) bootFor(hosts string, u user) {
	m.t.Helper()
	m.uid = u.uid
	if out, err := m.bootHosts("-H", hosts); err != nil {
		m.t.Fatalf("%v\n%s", err, out)
	}
	if u.cred == nil {
		m.uid = ordinaryUID
		if err := os.Chown(m.dir, m.uid, m.uid); err != nil {
			m.t.Fatal(err)
		}
	}
}
