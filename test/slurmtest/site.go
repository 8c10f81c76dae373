package slurmtest

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// StartSite is Start with n nodes n1, n2, ... that are set up as most sites do it: with control
// groups, accounting, and an epilog. They have a network card each, so that daemons of a job
// on several nodes can use the same ports. Each has the processors of this machine, and 10 GB; a
// job that does not say how much memory it needs gets 1 GB for each processor. It needs root.
func StartSite(t testing.TB, n int, lines ...string) *Cluster {
	t.Helper()
	return defaultVersion().StartSite(t, n, lines...)
}

// StartSite is the function StartSite with this version of Slurm.
func (v Version) StartSite(t testing.TB, n int, lines ...string) *Cluster {
	t.Helper()
	if os.Getuid() != 0 {
		t.Skip("only root can connect the networks of machines, and give them control groups")
	}
	for _, name := range controllers() {
		if err := unix.Access("/sys/fs/cgroup/"+name+"/tasks", unix.W_OK); err != nil {
			t.Skipf("Slurm's control groups need those of version 1, and %s is not to be had here: %v", name, err)
		}
	}
	return start(&Cluster{t: t, version: v, site: true}, n, lines)
}

// dbd is the machine of the accounting's database.
const dbd = "dbd"

// siteSettings are appended to settings. Slurm runs as root on the nodes.
const siteSettings = `
SlurmdUser=root
ProctrackType=proctrack/cgroup
TaskPlugin=task/cgroup,task/affinity
SelectTypeParameters=CR_Core_Memory
DefMemPerCPU=1000
JobAcctGatherType=jobacct_gather/cgroup
JobAcctGatherFrequency=1
AccountingStorageType=accounting_storage/slurmdbd
AccountingStorageHost=DBD
AccountingStoragePass=DIR/munge.sock
Epilog=DIR/epilog
`

const siteGroups = `CgroupPlugin=cgroup/v1
ConstrainCores=yes
ConstrainRAMSpace=yes
`

// epilog ends and removes what a job has left on a node, and notes what that was: what the last
// one left of a user's jobs that share the node. Those may be about to start, or to end. Programs
// may leave files in the job's own $TMPDIR, as they do without lampause; lampause may not.
const epilog = `#!/bin/bash
PATH=DIR/bin:/usr/sbin:/usr/bin:/sbin:/bin
export SLURM_CONF=DIR/slurm.conf
found=$(
	running=$(squeue --noheader --states=running --format=%A --user="$SLURM_JOB_UID" --nodelist="$(hostname)") || { echo "squeue failed"; exit; }
	grep -qvxF "$SLURM_JOB_ID" <<<"${running:-$SLURM_JOB_ID}" && exit
	ps -eo args= | grep '^slurmstepd: ' | grep -qvF "[$SLURM_JOB_ID." && exit
	ps -o args= -U "$SLURM_JOB_UID"
	pkill -KILL -U "$SLURM_JOB_UID"
	find /tmp /dev/shm -xdev -mindepth 1 -user "$SLURM_JOB_UID" -not -path 'TOP*' \
		\( -not -path '/tmp/scratch/*' -o -path '*lam*' \) -print -delete
)
rm -rf /tmp/scratch/"$SLURM_JOB_ID".*
echo -n "$found" >>DIR/left.$SLURM_JOB_ID.$(hostname)
exit 0
`

const siteDatabase = `AuthType=auth/munge
AuthInfo=socket=DIR/munge.sock
DbdHost=dbd
SlurmUser=USER
StorageType=accounting_storage/mysql
StorageHost=127.0.0.1
StorageUser=slurm
LogFile=DIR/dbd.log
PidFile=DIR/dbd.pid
`

// database has only its machine's memory, and only its machine reaches it.
const database = `set -e
mkdir -p /tmp/db/mysql
set -- --no-defaults --datadir=/tmp/db --socket=/tmp/db/socket --bind-address=127.0.0.1 --skip-grant-tables \
	--innodb-buffer-pool-size=32M --innodb-log-file-size=8M
(echo 'use mysql;'; cat /usr/share/mysql/mysql_system_tables.sql) | mariadbd "$@" --bootstrap
mariadbd "$@" &
until [ -S /tmp/db/socket ]; do sleep 0.1; done
exec slurmdbd`

// controllers are the control groups that Slurm uses.
func controllers() []string { return []string{"cpuset", "memory", "cpuacct", "freezer"} }

// ownGroups has the command after $1 and $2 see only control groups of its own: $1 of the
// controllers $2.
const ownGroups = `set -e
for c in $2; do
	g=/sys/fs/cgroup/$c/$1
	mkdir -p "$g"
	if [ $c = cpuset ]; then
		cat /sys/fs/cgroup/cpuset/cpuset.cpus >"$g/cpuset.cpus"
		cat /sys/fs/cgroup/cpuset/cpuset.mems >"$g/cpuset.mems"
	fi
	echo 0 >"$g/cgroup.procs"
	mount --bind "$g" /sys/fs/cgroup/$c
done
shift 2
exec unshare --cgroup "$@"`

// bootAccounting starts the database, and registers the cluster in it.
func (c *Cluster) bootAccounting() {
	c.t.Helper()
	c.boot(dbd, "sh", "-c", database)
	c.await(bootLimit, func() error {
		out, err := c.Command("sacctmgr", "--immediate", "add", "cluster", "lam").CombinedOutput()
		if err != nil && !strings.Contains(string(out), "already exists") {
			return fmt.Errorf("%w: %s", err, out)
		}
		return nil
	})
}

// writeSite writes the files of a site. Slurm requires the file with the database's password to be private to
// it.
func (c *Cluster) writeSite(plugins string) error {
	conf := c.top + "/etc/slurmdbd.conf"
	return errors.Join(os.WriteFile(c.top+"/etc/cgroup.conf", []byte(siteGroups), 0o644),
		os.WriteFile(c.top+"/etc/epilog", []byte(c.fill(epilog)), 0o755),
		os.WriteFile(conf, []byte(c.fill(siteDatabase)+plugins), 0o600), os.Chown(conf, c.uid, c.gid))
}

// grouped reports whether a machine has control groups of its own.
func (c *Cluster) grouped(name string) bool { return c.site && slices.Contains(c.Nodes, name) }

// groups are the control groups of a node.
func (c *Cluster) groups(node string) string { return "lam-" + filepath.Base(c.top) + "-" + node }

// removeGroups removes the control groups of a node that is off. The kernel notices a little late that they
// are empty.
func (c *Cluster) removeGroups(node string) error {
	var err error
	for end := time.Now().Add(bootLimit); ; time.Sleep(poll) {
		err = nil
		for _, name := range controllers() {
			var all []string
			err = errors.Join(err, c.eachGroup(name, node, func(dir string) { all = append(all, dir) }))
			for _, dir := range slices.Backward(all) {
				err = errors.Join(err, os.Remove(dir))
			}
		}
		if err == nil || time.Now().After(end) {
			return err
		}
	}
}

// eachGroup calls visit for all groups that a node has of a controller, the outer ones first.
func (c *Cluster) eachGroup(controller, node string, visit func(dir string)) error {
	top := filepath.Join("/sys/fs/cgroup", controller, c.groups(node))
	return filepath.WalkDir(top, func(path string, d fs.DirEntry, err error) error {
		if err == nil && d.IsDir() {
			visit(path)
		}
		if errors.Is(err, fs.ErrNotExist) { // it has ended meanwhile
			err = nil
		}
		return err
	})
}
