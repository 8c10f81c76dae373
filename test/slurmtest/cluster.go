package slurmtest

import (
	"crypto/rand"
	"errors"
	"fmt"
	mathrand "math/rand/v2"
	"net"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/lampause/lampause/test/sitetest"
)

const (
	poll      = 200 * time.Millisecond // how often a waiting test asks; each question starts four programs
	bootLimit = 30 * time.Second       // for a daemon to be ready; it takes one second
	idleLimit = 2 * time.Minute        // for a node to boot, or to get rid of its jobs, which may take KillWait
)

// Cluster is a running Slurm. Its methods fail the test when something does not
// work, so only the test's own goroutine may call them.
type Cluster struct {
	// Dir is what test and nodes share below /tmp: jobs start there, and their
	// output goes there. Programs of the test that jobs need belong in it. It
	// is owned by User.
	Dir string
	// User runs Slurm and the jobs.
	User *user.User
	// Nodes are the nodes on which jobs run that are submitted here.
	Nodes []string
	// Site is the name service and the other surroundings of the machines.
	Site *sitetest.Site

	t        testing.TB
	version  Version
	root     bool // the test's, never Slurm's
	uid, gid int
	site     bool                // set up like a site's; each machine has a network of its own
	top      string              // Dir of the whole cluster
	all      []string            // its nodes
	machines map[string]*machine // of the whole cluster: the same set as long as it runs
	jobs     []string            // that were submitted here
}

// Start boots a cluster that lasts as long as the test, and skips the test where
// that is not possible. Lines are added to slurm.conf, which conf.go explains:
// more partitions, or other settings, since Slurm takes the last of each. There
// are two nodes with 4 CPUs each, and the partitions main (the default), short (a
// time limit of one minute), cancel, and urgent, which preempts all others.
func Start(t testing.TB, lines ...string) *Cluster {
	t.Helper()
	return start(&Cluster{t: t, version: defaultVersion()}, 2, lines)
}

func start(c *Cluster, nodes int, lines []string) *Cluster {
	t := c.t
	t.Helper()
	programs, packages := []string{"munged", "slurmctld", "slurmd", "sbatch", "setpriv", "hostname"}, "slurmctld slurmd slurm-client munge"
	if c.site {
		programs, packages = append(programs, "slurmdbd", "mariadbd"), packages+" slurmdbd mariadb-server-core"
	}
	for _, name := range programs {
		_, err := exec.LookPath(name)
		if _, sbin := os.Stat("/usr/sbin/" + name); err != nil && sbin != nil {
			t.Skipf("%s is not installed: apt-get install %s", name, packages)
		}
	}
	for i := range nodes {
		c.Nodes = append(c.Nodes, fmt.Sprintf("n%d", i+1))
	}
	c.all, c.root, c.machines = c.Nodes, os.Getuid() == 0, map[string]*machine{}
	c.prepareSite()
	c.prepare(lines)
	c.boot(hub, "munged", "--foreground", "--force", "--key-file=etc/munge.key", "--socket="+c.top+"/etc/munge.sock",
		"--pid-file="+c.top+"/etc/munge.pid", "--seed-file="+c.top+"/etc/munge.seed")
	c.await(bootLimit, func() error {
		conn, err := (&net.Dialer{}).DialContext(t.Context(), "unix", c.top+"/etc/munge.sock")
		if err == nil {
			err = conn.Close()
		}
		return err
	})
	if c.site {
		c.bootAccounting()
	}
	c.boot("ctl", "slurmctld")
	for _, n := range c.Nodes {
		c.boot(n, "slurmd", "-N", n)
	}
	for _, n := range c.Nodes {
		c.awaitIdle(n)
	}
	return c
}

// prepareSite makes the directory, and the surroundings of the machines in it. Its path is short, for the
// sockets in it.
func (c *Cluster) prepareSite() {
	c.t.Helper()
	dir, err := os.MkdirTemp(os.Getenv("LAM_TEST_FIXTURES"), "slurm")
	if err != nil {
		c.t.Fatal(err)
	}
	c.t.Cleanup(func() {
		if err := os.RemoveAll(dir); err != nil {
			c.t.Error(err)
		}
	})
	c.Dir, c.top, c.Site = dir, dir, sitetest.New(c.t, dir+"/etc/site")
	c.uid, c.gid = c.Site.UID, c.Site.GID
	c.User = &user.User{Username: sitetest.UserName, Uid: strconv.Itoa(c.uid), Gid: strconv.Itoa(c.gid)}
	if !c.root { // its commands run outside of the machines, without the site's name service
		if c.User, err = user.LookupId(c.User.Uid); err != nil {
			c.t.Skipf("Slurm runs only for users that have a name: %v", err)
		}
	}
}

// prepare writes the files of Slurm.
func (c *Cluster) prepare(lines []string) {
	c.t.Helper()
	dir, plugins := c.top, c.install()
	c.t.Cleanup(c.stop)
	hosts, err := os.ReadFile("/etc/hosts")
	if err != nil {
		c.t.Fatal(err)
	}
	text := c.conf(freePorts(c.t, 1+len(c.Nodes))) + plugins + strings.Join(lines, "\n") + "\n"
	for _, name := range append([]string{hub, "ctl", dbd}, c.Nodes...) {
		hosts = fmt.Appendf(hosts, "\n%s %s", c.addr(name), name)
	}
	key := make([]byte, 128)
	_, _ = rand.Read(key) // never fails
	err = errors.Join(os.Chmod(dir, 0o755), c.writePrologs(),
		os.WriteFile(dir+"/etc/hosts", append(hosts, '\n'), 0o644),
		os.WriteFile(dir+"/etc/munge.key", key, 0o600),
		os.WriteFile(dir+"/etc/slurm.conf", []byte(text), 0o644))
	for _, name := range c.Nodes {
		disk := filepath.Join(c.LocalDisk(), name)
		err = errors.Join(err, os.MkdirAll(disk, 0o755), os.Chmod(disk, 0o777|os.ModeSticky))
	}
	if c.root {
		for _, name := range []string{"", "/etc", "/etc/munge.key"} {
			err = errors.Join(err, os.Chown(dir+name, c.uid, c.gid))
		}
	}
	if c.site {
		err = errors.Join(err, c.writeSite(plugins))
	}
	if err != nil {
		c.t.Fatal(err)
	}
}

// freePorts finds ports that nobody listens on. They are below those that the
// kernel gives to clients: a node finds its port free when it comes back.
func freePorts(t testing.TB, n int) []int {
	t.Helper()
	var found []int
	for range 1000 {
		port := 10000 + mathrand.IntN(20000)
		ln, err := (&net.ListenConfig{}).Listen(t.Context(), "tcp", ":"+strconv.Itoa(port))
		if err != nil {
			continue
		}
		defer ln.Close()
		if found = append(found, port); len(found) == n {
			return found
		}
	}
	t.Fatal("no free ports")
	return nil
}

// stop ends everything, and shows what the daemons said when the test failed.
func (c *Cluster) stop() {
	for _, m := range c.machines {
		if err := m.off(); err != nil {
			c.t.Error(err)
		}
	}
	if c.t.Failed() {
		routine := regexp.MustCompile(`(?m)^.*(\[Note\]|more than once|task/(affinity|cgroup)|done with job).*\n`)
		logs, _ := filepath.Glob(c.top + "/etc/*.log") // the pattern is good
		for _, name := range logs {
			text, err := os.ReadFile(name)
			c.t.Logf("%s: %v\n%s", filepath.Base(name), err, routine.ReplaceAll(text, nil))
		}
	}
}

// Command prepares a program that runs outside of the nodes, as on a login node:
// as User, in Dir, and with an environment in which Slurm's commands find the
// cluster. Jobs inherit the environment that they are submitted from.
func (c *Cluster) Command(name string, arg ...string) *exec.Cmd {
	line := append([]string{"env", "--chdir=" + c.Dir, name}, arg...)
	if c.root {
		enter := []string{"nsenter", "--target", strconv.Itoa(c.machines[hub].pid), "--net", "--mount"}
		line = slices.Concat(enter, c.Site.AsUser(), line)
	}
	cmd := exec.CommandContext(c.t.Context(), line[0], line[1:]...)
	cmd.Env = c.env()
	if c.site {
		cmd.Env = append(cmd.Env, sitetest.ModuleEnv(sitetest.Link)...)
	}
	return cmd
}

func (c *Cluster) env() []string {
	return sitetest.WithImitation(
		"SLURM_CONF="+c.top+"/etc/slurm.conf", "HOME="+c.top, "USER="+c.User.Username,
		"PATH="+c.top+":"+c.top+"/etc/bin:/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin",
	)
}

// await asks again and again until there is no error, and fails the test when
// there still is one after the limit.
func (c *Cluster) await(limit time.Duration, ask func() error) {
	c.t.Helper()
	for end := time.Now().Add(limit); ; time.Sleep(poll) {
		err := ask()
		if err == nil {
			return
		}
		if time.Now().After(end) {
			c.t.Fatalf("after %v: %v", limit, err)
		}
	}
}
