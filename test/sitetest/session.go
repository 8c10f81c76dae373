package sitetest

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

// Session is what the site gives to one login, or to one run of a batch job.
type Session struct {
	TmpDir string // for $TMPDIR; in a site of root, the user cannot create it again
	CPUs   string // as for taskset -c
}

// NewSession begins a session of uid, which lasts until End or the end of the test. Sessions leave out one
// CPU of the machine in turn, provided that minCPUs remain.
func (s *Site) NewSession(t testing.TB, uid, minCPUs int) Session {
	t.Helper()
	number := int(s.sessions.Add(1))
	dir := fmt.Sprintf("%s/scratch/%d", s.dir, number)
	var allowed unix.CPUSet
	if err := errors.Join(unix.SchedGetaffinity(0, &allowed), os.Mkdir(dir, 0o700), os.Chown(dir, uid, -1)); err != nil {
		t.Fatal(err)
	}
	var cpus []string
	for cpu := 0; len(cpus) < allowed.Count(); cpu++ {
		if allowed.IsSet(cpu) {
			cpus = append(cpus, strconv.Itoa(cpu))
		}
	}
	if taken := number % len(cpus); len(cpus) > minCPUs {
		cpus = slices.Delete(cpus, taken, taken+1)
	}
	session := Session{TmpDir: dir, CPUs: strings.Join(cpus, ",")}
	t.Cleanup(func() { session.End(t) })
	return session
}

// End removes the temporary directory, as a site's epilog does.
func (s Session) End(t testing.TB) {
	t.Helper()
	if err := os.RemoveAll(s.TmpDir); err != nil {
		t.Error(err)
	}
}
