package e2e

import (
	"fmt"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/lampause/lampause/test/sitetest"
)

// site is where all tests of the package run. TestMain sets it.
var site *sitetest.Site

// clusterCPUs is the least that a cluster's session gets. All its nodes share them, and ranks spin.
const clusterCPUs = 4

// ordinaryUser is the site's user, whom only root can become.
func ordinaryUser() user {
	cred := &syscall.Credential{Uid: ordinaryUID, Gid: ordinaryUID, Groups: []uint32{ordinaryUID, sitetest.ProjectGID}}
	return user{name: "ordinary", uid: ordinaryUID, cred: cred}
}

// become is the start of a command line that runs the rest as u.
func (u user) become() []string {
	switch {
	case u.cred == nil:
		return nil
	case u.uid == site.UID:
		return site.AsUser()
	}
	return []string{"setpriv", "--reuid", fmt.Sprint(u.cred.Uid), "--regid", fmt.Sprint(u.cred.Gid), "--clear-groups"}
}

// loginEnv returns the variables of u's shell at the site, with an MPI module loaded.
func (u user) loginEnv(s sitetest.Session) []string {
	link := "lo"
	if site.HasLogin() {
		link = sitetest.Link
	}
	env := append(sitetest.ModuleEnv(link), "TMPDIR="+s.TmpDir)
	if u.cred != nil && u.uid == site.UID {
		env = append(env, "USER="+sitetest.UserName, "LOGNAME="+sitetest.UserName)
	}
	return env
}

// enter is the start of a command line that runs the rest in a session of the cluster's user, on its host.
func (c *cluster) enter(s sitetest.Session) []string {
	bind := []string{"taskset", "-c", s.CPUs}
	if c.on != nil {
		return append(bind, c.on(c.host)...)
	}
	return slices.Concat(bind, site.OnLogin(), c.u.become())
}

// privileged returns the same cluster, commanded by who runs the test.
func (c *cluster) privileged() *cluster {
	other := *c
	other.u.cred = nil
	return &other
}

// batchCommand matches a command line, or a script, that is a run of a batch job.
var batchCommand = regexp.MustCompile(`\blam batch\b`)

// sessions are those of one test: its login, and one for each run of a batch job.
type sessions struct {
	login sitetest.Session

	mu      sync.Mutex
	running map[*exec.Cmd]sitetest.Session
	over    []sitetest.Session // they end with the next run, so a test can see what a run has left
}

// choose returns the session for a command line.
func (s *sessions) choose(t *testing.T, uid int, line []string) sitetest.Session {
	if !batchCommand.MatchString(strings.Join(line, " ")) {
		return s.login
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, old := range s.over {
		old.End(t)
	}
	s.over = nil
	return site.NewSession(t, uid, 1)
}

// assign gives cmd the $TMPDIR of its session. One that the test has added comes later in the list, and wins.
func (s *sessions) assign(cmd *exec.Cmd, session sitetest.Session) {
	i := slices.Index(cmd.Env, "TMPDIR="+s.login.TmpDir)
	if session == s.login || i < 0 {
		return
	}
	cmd.Env[i] = "TMPDIR=" + session.TmpDir
	s.mu.Lock()
	defer s.mu.Unlock()
	s.running[cmd] = session
}

// finished notes that cmd has ended.
func (s *sessions) finished(cmd *exec.Cmd) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if session, ok := s.running[cmd]; ok {
		s.over = append(s.over, session)
		delete(s.running, cmd)
	}
}
