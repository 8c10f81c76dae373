package e2e

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/test/formattest"
	"github.com/lampause/lampause/test/progtest"
	"github.com/lampause/lampause/test/tier"
)

// everyday is a job that runs testdata/everyday.sh.
type everyday struct {
	*frontEnd
	script string
}

// newEveryday prepares the job's files.
func newEveryday(c *cluster) everyday {
	t := c.t
	for _, tool := range []string{"setfacl", "rsync", "git", "patch", "python3"} {
		if _, err := exec.LookPath(tool); err != nil {
			t.Skipf("%s is not installed", tool)
		}
	}
	if !site.HasLogin() {
		t.Skip("only root can give a user two groups")
	}
	e := everyday{&frontEnd{stoppedJob: newStoppedJob(c)}, filepath.Join(c.dir, "everyday.sh")}
	text, err := os.ReadFile("testdata/everyday.sh")
	formattest.Must(t, err, os.WriteFile(e.script, text, 0o755))
	other := filepath.Join(e.work, "../other") // another file system, for mv
	formattest.Must(t, os.Mkdir(other, 0o755), syscall.Mount("other", other, "tmpfs", 0, ""))
	t.Cleanup(func() { _ = syscall.Unmount(other, syscall.MNT_DETACH) })
	e.asRoot("prepare")
	return e
}

func (e everyday) asRoot(step string) string {
	e.t.Helper()
	cmd := exec.CommandContext(e.t.Context(), e.script, step)
	cmd.Dir = e.work
	out, err := cmd.CombinedOutput()
	if err != nil {
		e.t.Fatalf("%s: %v\n%s", step, err, out)
	}
	return string(out)
}

// straight runs the script without a stop, after the given words.
func (e everyday) straight(words ...string) {
	e.pass("a")
	e.pass("b")
	e.line = append(words, e.script, "work")
	e.submit()
	e.run.endsWith(0)
}

// plainAccess returns who has access to the files after a run without lampause.
func plainAccess(t *testing.T, u user) string {
	e := newEveryday(prepare(t, u))
	e.straight()
	return e.asRoot("show")
}

func (e everyday) wantAccess(want string) {
	e.t.Helper()
	if got := e.asRoot("show"); got != want {
		e.t.Error(progtest.Difference(want, got), e.run.err.String())
	}
}

// Files keep a second group and a colleague's ACL through everyday commands, restarts and rollbacks.
func TestEverydayFiles(t *testing.T) {
	tier.Cluster(t)
	usersHere(t)
	twice := func(e everyday) {
		e.launch(e.script, "work")
		e.checkpoint()
		e.pass("a")
		e.submit()
		e.run.awaitText("at b")
		e.finish("b", 0)
	}
	rows := map[string]func(everyday){
		"batch":  func(e everyday) { e.batch = true; twice(e) },
		"mpirun": twice,
		"old-kernel": func(e everyday) {
			e.env = append(e.env, "LAM_KERNEL_WITHOUT=debian11")
			e.straight("lam", "batch")
		},
		"proc": func(e everyday) {
			e.line = []string{"lam", "proc", "run", "--pid-file", e.dir + "/pid", e.script, "work"}
			e.submit()
			e.run.awaitText("at a")
			pid := strings.TrimSpace(e.must("/bin/cat", "pid"))
			e.must("lam", "proc", "checkpoint", "--pid", pid, "--out", "image")
			e.pass("a")
			e.run.awaitText("at b")
			e.must("lam", "proc", "rollback", "--pid", pid, "image")
			e.pass("b")
			e.run.endsWith(0)
		},
	}
	want := plainAccess(t, ordinaryUser())
	for _, name := range tier.Names(t, 2, "batch", "mpirun", "proc", "old-kernel") {
		t.Run(name, func(t *testing.T) {
			e := newEveryday(prepare(t, ordinaryUser()))
			rows[name](e)
			e.wantAccess(want)
		})
	}
}

// Python copies a group by stat and chown, as its archives do.
func TestPythonCopiesGroups(t *testing.T) {
	tier.Cluster(t)
	usersHere(t)
	const program = `import os
for name in "in/group/file", "in/root/file":
    was = os.stat(name)
    os.close(os.open("copy", os.O_CREAT, 0o600))
    try: os.chown("copy", -1, was.st_gid)
    except PermissionError: print("refused", was.st_uid, was.st_gid)
    print(os.stat("copy").st_gid == was.st_gid != os.getgid())`
	e := newEveryday(prepare(t, ordinaryUser()))
	if got := e.lam(0, []string{"batch", "python3", "-c", program}); !strings.Contains(got, "True\nrefused 0 0\nFalse\n") {
		t.Error(got)
	}
}

// The /dev/shm of a pod holds no second group and no ACL. What passes through it is not opened to the first group.
func TestPrivateMemoryNarrows(t *testing.T) {
	tier.Cluster(t)
	usersHere(t)
	e := newEveryday(boot(t, ordinaryUser(), 1, 0))
	const script = `cp -a in/group /dev/shm/cp; rsync -a in/group/ /dev/shm/rsync; cp -p in/acl/file /dev/shm/acl 2>&- || echo fails
		cd /dev/shm; stat -c %a cp cp/file rsync rsync/file acl`
	if got := e.mpirun(time.Minute, "-n", "1", "-wdir", e.work, "sh", "-ec", script); got != "fails\n700\n600\n700\n600\n600\n" {
		t.Error(got)
	}
}

// siteSSH configures ssh as Red Hat does, with nested includes and a link. The user's own configuration includes
// the file of root's in $0, which names the key.
const siteSSH = `mount -t tmpfs -o mode=755 none /etc/ssh/ssh_config.d; cd /etc/ssh/ssh_config.d
mkdir -p back-ends policies /run/.ssh
printf 'Host *\nInclude=ssh_config.d/policies/[!x]*.hosts\nMatch final all\n  Include "/etc/ssh/ssh_config.d/back-ends/*.config" # policy\n' >50-redhat.conf
echo 'ServerAliveInterval 77' >policies/openssh.txt; ln -s ../policies/openssh.txt back-ends/openssh.config
printf 'Host server\n  HostName 10.50.0.4\n' >policies/site.hosts
echo "Include $0" >/run/.ssh/config; chown -R 1500 /run/.ssh`

// remoteWork copies files to and from another machine, with a file of ssh's configuration open throughout.
const remoteWork = `HOME=../..; ` + gates + `exec 3</etc/ssh/ssh_config.d/50-redhat.conf; gate a
ssh -TG server | grep -x 'serveraliveinterval 77'; ssh -n server hostname; read -r line <&3; echo "$line"
echo text >one; scp -Oq one server:$PWD/two; rsync -a two server:$PWD/three; rsync -a server:$PWD/in/group/ pulled; cat three
rsync -a pulled/ server:$PWD/pushed
git init -q --bare remote; git init -q local; cd local; git -c user.name=a -c user.email=a@example.org commit -q --allow-empty -m pushed
git push -q server:$OLDPWD/remote HEAD:refs/heads/main; git -P -C ../remote log --format=%s main
[ -w /etc/ssh/ssh_config.d/50-redhat.conf ] || echo read-only`

// ssh and what uses it reach another machine, also after the job has moved to another host.
func TestEverydaySSH(t *testing.T) {
	tier.Site(t)
	usersHere(t)
	const want = "at a\nserveraliveinterval 77\nh4\nHost *\ntext\npushed\nread-only\n"
	start := func(e everyday, words ...string) {
		e.run = e.startCommand(2*time.Minute, "/usr/bin/env", slices.Concat([]string{"-C", e.work}, words, []string{"sh", "-ec", remoteWork})...)
		e.run.awaitText("at a")
	}
	rows := map[string]func(*machines, everyday){
		"plain": func(_ *machines, e everyday) {
			e.pass("a")
			start(e)
		},
		"batch": func(m *machines, e everyday) {
			start(e, "sh", "-c", `echo $$ >../../pid; exec lam batch "$@"`, "sh")
			e.must("/bin/sh", "-c", "kill $(cat $0/pid)", e.dir)
			e.run.endsWith(job.ExitCheckpoint)
			m.host = "h2"
			e.pass("a")
			start(e, "lam", "batch")
		},
	}
	for name, launcher := range map[string]string{"pmi": "pmi", "openmpi": "openmpi", "daemons-of-root": "pmi"} {
		rows[name] = func(m *machines, e everyday) {
			if out, err := m.bootHosts("-H", "h1,h2,h3", "--spares", "1"); err != nil {
				e.t.Fatalf("%v\n%s", err, out)
			}
			m.uid = ordinaryUID
			start(e, "mpirun", "-n", "1", "-H", "h2", "--launcher", launcher, "--ckpt-interval", "1h")
			e.checkpoint()
			m.do("fail h2")
			e.await(time.Minute, "a recovery", func() bool { return e.nodeOf(1, 0) != "h2" })
			e.pass("a")
		}
	}
	for _, name := range tier.Names(t, 2, "plain", "batch", "pmi", "openmpi", "daemons-of-root") {
		t.Run(name, func(t *testing.T) {
			u := ordinaryUser()
			if name == "daemons-of-root" {
				u = user{name: "root"}
			}
			m := switchOn(t, u, 4)
			e := newEveryday(m.cluster)
			formattest.Must(t, os.Chown(m.dir, ordinaryUID, -1))
			key := filepath.Join(filepath.Dir(m.launcher[strings.Index(m.launcher, "/"):]), "id-tester.config")
			m.uid = 0
			for _, m.host = range []string{"h3", "h2", "h1"} {
				m.must("/bin/sh", "-ec", siteSSH, key)
			}
			m.uid, m.env = u.uid, append(m.env, "HOME=/run")
			rows[name](m, e)
			if got := e.run.endsWith(0); got != want {
				t.Errorf("got\n%swant\n%s%s", got, want, e.run.err.String())
			}
			if got := e.must("/usr/bin/stat", "-c", "%g %a", e.work+"/pulled/file", e.work+"/pushed/file"); got != "1600 660\n1600 660\n" {
				t.Errorf("the files from and to the server have %s", got)
			}
		})
	}
}
