package schedulers

import (
	"bufio"
	"context"
	"errors"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/lampause/lampause/test/progtest"
	"github.com/lampause/lampause/test/sitetest"
)

const patience = 3 * time.Minute

// host is a machine with one batch system. All its processes end with the test.
type host struct {
	dir  string // has bin, testdata and the directories of the stories
	env  []string
	site *sitetest.Site
	pid  int
}

// bringUp is the init of a host with the directory $1. The packages in $2 expect files of theirs in /usr/lib.
const bringUp = `set -e
hostname n1
ip link set lo up
mount -t proc proc /proc
mount -t tmpfs tmpfs /dev/shm
mkdir -m 1777 "$1/tmp" && exec 9<"$1"
mount --bind "$1/tmp" /tmp && mkdir -p "$1" && mount --no-canonicalize --bind /proc/self/fd/9 "$1"
cd "$1"
echo 127.0.0.1 n1 localhost >hosts && mount --bind hosts /etc/hosts
mount --bind /dev/null /etc/profile # it resets PATH
if [ "$2" ]; then
	own=$(uname -m)-linux-gnu
	mkdir lib && mount -t overlay -o "lowerdir=/usr/lib:$2/usr/lib" overlay lib
	mount --bind "/usr/lib/$own" "lib/$own" && mount --move lib /usr/lib
fi
exec "$3" sh -c 'echo up; cat; exit'`

// newHost boots a host. packages is a directory of unpacked packages, or "".
func newHost(t *testing.T, packages string, path ...string) *host {
	t.Helper()
	if os.Getuid() != 0 {
		t.Skip("only root can set up the host of a batch system")
	}
	dir, err := os.MkdirTemp(os.Getenv("LAM_TEST_FIXTURES"), "sched")
	must(t, err)
	t.Cleanup(func() { must(t, os.RemoveAll(dir)) })
	h := &host{dir: dir, site: sitetest.New(t, dir+"/site")}
	h.env = []string{"PATH=" + strings.Join(append(path, dir+"/bin:/usr/bin:/bin:/usr/sbin"), ":"), "HOME=" + dir + "/home", "USER=" + sitetest.UserName}
	must(t, errors.Join(os.Chmod(dir, 0o755), os.Chown(dir, h.site.UID, h.site.GID), os.CopyFS(dir+"/testdata", os.DirFS("testdata")),
		os.Mkdir(dir+"/bin", 0o755), progtest.Programs(t.Context(), "../..", dir+"/bin")))

	cmd := exec.CommandContext(context.WithoutCancel(t.Context()), "sh", "-c", bringUp, "sh", dir, packages, h.site.HostScript())
	cmd.Env, cmd.Stderr = h.env, os.Stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{
		Cloneflags:   syscall.CLONE_NEWPID | syscall.CLONE_NEWIPC | syscall.CLONE_NEWUTS | syscall.CLONE_NEWNET,
		Unshareflags: syscall.CLONE_NEWNS,
	}
	power, err1 := cmd.StdinPipe()
	out, err2 := cmd.StdoutPipe()
	must(t, errors.Join(err1, err2, cmd.Start()))
	t.Cleanup(func() { must(t, errors.Join(power.Close(), cmd.Wait())) })
	_, err = bufio.NewReader(out).ReadString('\n')
	must(t, err)
	h.pid = cmd.Process.Pid
	h.asUser(t, dir, "mkdir home")
	return h
}

// asRoot runs a command on the host, and returns its output.
func (h *host) asRoot(t *testing.T, command ...string) string {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	cmd := exec.CommandContext(ctx, "nsenter", append([]string{"-t", strconv.Itoa(h.pid), "-m", "-n", "-p", "-u", "-i"}, command...)...)
	cmd.Env, cmd.WaitDelay = h.env, 10*time.Second
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v\n%s", command[len(command)-1], err, out)
	}
	return strings.TrimSpace(string(out))
}

// asUser runs shell commands in dir, as the site's ordinary user.
func (h *host) asUser(t *testing.T, dir, commands string) string {
	t.Helper()
	return h.asRoot(t, slices.Concat(h.site.AsUser(), []string{"env", "-C", dir, "bash", "-ec", commands})...)
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
