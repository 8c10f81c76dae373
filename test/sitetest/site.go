// Package sitetest gives tests the surroundings of a real cluster, which a developer's machine lacks:
//
//   - hosts whose link is not eth0, each with its own sysfs
//   - a user with two groups, whom only a name service behind a unix socket knows
//   - file systems that are mounted while programs run
//   - other CPUs and another $TMPDIR in every session
//   - the variables that MPI modules set
//
// A test that makes its own machines calls New, and runs HostScript on each. A package whose tests all
// run at the site calls Enter in TestMain. Nothing changes outside of the hosts' namespaces.
//
// Only root can become another user. For anybody else, the site's user is the caller, with one group.
package sitetest

import (
	"context"
	_ "embed" // the script of hosts
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
)

// Link is the name of the network link of hosts.
const Link = "eno1"

// The site's ordinary user, and the project that is its second group.
const (
	UserName    = "tester"
	UID         = 1500 // also the number of its first group
	ProjectName = "project"
	ProjectGID  = 1600
)

//go:embed files/host.sh
var hostScript string

// Site is what the hosts of a site share. Its methods may be called concurrently.
type Site struct {
	UID, GID int // of the user

	dir      string
	names    *nameService // nil if the site has no hosts
	network  string       // file of the login host's network namespace; "" for none
	sessions atomic.Int64 // how many have begun
}

// New makes a site that ends with the test. It creates dir, which must have a short path that all users
// reach on all hosts.
func New(t testing.TB, dir string) *Site {
	t.Helper()
	if _, err := exec.LookPath("gcc"); err != nil {
		t.Skip("gcc is not installed: the client of the name service cannot be built")
	}
	s, err := create(dir)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := s.Close(); err != nil {
			t.Error(err)
		}
	})
	mounts, err := os.Readlink("/proc/self/ns/mnt")
	if err == nil {
		err = s.serveHosts(t.Context(), mounts)
	}
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// create makes the directories of a site.
func create(dir string) (*Site, error) {
	s := &Site{UID: os.Getuid(), GID: os.Getgid(), dir: dir}
	if s.UID == 0 {
		s.UID, s.GID = UID, UID
	}
	var err error
	for _, name := range []string{"", "sss", "sss/pipes", "sys", "scratch", "exports", "mnt"} {
		path := filepath.Join(dir, name)
		err = errors.Join(err, os.MkdirAll(path, 0o755), os.Chmod(path, 0o755))
	}
	return s, err
}

// serveHosts starts the name service and writes HostScript. mounts names the machine's own mount
// namespace, in which the script refuses to run.
func (s *Site) serveHosts(ctx context.Context, mounts string) error {
	network, err := os.Readlink("/proc/self/ns/net")
	if err != nil {
		return err
	}
	text := strings.NewReplacer("@DIR@", s.dir, "@MOUNTS@", mounts, "@NETWORK@", network).Replace(hostScript)
	syscall.ForkLock.RLock() // a child forked now would hold the file open, and executing it would fail
	err = os.WriteFile(s.HostScript(), []byte(text), 0o755)
	syscall.ForkLock.RUnlock()
	if err != nil {
		return err
	}
	s.names, err = startNameService(ctx, s.dir, s.UID, s.GID)
	return err
}

// Close ends the name service and removes the site's files.
func (s *Site) Close() error {
	var err error
	if s.names != nil {
		err = s.names.stop()
	}
	if s.network != "" {
		err = errors.Join(err, syscall.Unmount(s.network, syscall.MNT_DETACH))
	}
	return errors.Join(err, os.RemoveAll(s.dir))
}

// HostScript is the path of a program that makes a new mount namespace a host of the site, and then
// executes its arguments, if any. It needs CAP_SYS_ADMIN there. The host gets the name service, shared
// mounts as under systemd and, if it has its own network, its own sysfs.
func (s *Site) HostScript() string { return s.dir + "/host" }

// AsUser is the start of a command line that runs the rest as the user, without capabilities.
func (s *Site) AsUser() []string {
	line := []string{"setpriv", "--inh-caps=-all", "--ambient-caps=-all"}
	if os.Getuid() != 0 {
		return line
	}
	return append(line, "--reuid", strconv.Itoa(s.UID), "--regid", strconv.Itoa(s.GID), "--groups", fmt.Sprintf("%d,%d", s.GID, ProjectGID))
}

// ModuleEnv returns what the MPI modules of a site set, for hosts that have this link. Plain launchers
// work with it.
func ModuleEnv(link string) []string {
	return []string{
		"UCX_NET_DEVICES=" + link,
		"OMPI_MCA_btl_tcp_if_include=" + link,
		"OMPI_MCA_oob_tcp_if_include=" + link,
		"FI_PROVIDER=tcp",
		"FI_TCP_IFACE=" + link,
		"I_MPI_OFI_PROVIDER=tcp",
		"I_MPI_PMI_LIBRARY=/usr/lib64/libpmi2.so",
	}
}

// run runs a command, and returns its output as part of an error.
func run(ctx context.Context, line ...string) error {
	if out, err := exec.CommandContext(ctx, line[0], line[1:]...).CombinedOutput(); err != nil {
		return fmt.Errorf("%q: %w\n%s", line, err, out)
	}
	return nil
}
