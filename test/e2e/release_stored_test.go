package e2e

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/lampause/lampause/scheduler/raftlog"
	"github.com/lampause/lampause/test/release"
	"github.com/lampause/lampause/test/tier"
)

// TestReleasedVacatedJob follows an upgrade in place: vacate and halt with a release, boot and restart with today's build.
func TestReleasedVacatedJob(t *testing.T) {
	tier.Cluster(t)
	t.Parallel()
	forEachRelease(t, func(c *cluster, rel release.Commit) {
		old := c.withPrograms(c.dir + "/bin")
		release.Install(c.t, rel.Programs(c.t), old.bins)
		old.bootAgain(2, 0)
		s := old.startStaged("")
		old.must("lam", "checkpoint", s.id.String()) // the next one is incremental
		s.pass(0)
		s.awaitText("stage 1")
		before := s.vacate()
		old.must("lam", "halt")

		release.Install(c.t, c.bins, old.bins)
		old.bootAgain(2, 0)
		s.wantUndisturbed(before + s.restartOn(old))
	})
}

// TestReleasedRaftState starts today's daemons on what a release's daemons wrote: once on the log
// alone, once on the snapshots without the entries that they cover. Events and failed jobs are
// stored nowhere else.
func TestReleasedRaftState(t *testing.T) {
	tier.Cluster(t)
	t.Parallel()
	forEachRelease(t, func(c *cluster, rel release.Commit) {
		old := c.withPrograms(c.buildSnapshotting(rel))
		old.bootAgain(2, 1)
		old.start(releaseWait, "/bin/sh", "-c", "exit 7").endsWith(7)
		s := old.startStaged("")
		s.repeatStage()
		before := s.vacate()
		want := old.saveRaft()
		old.must("lam", "halt")

		// MAC addresses are derived when an entry is applied, and the first release had another rule. Inputs are no
		// longer listed at the submission.
		derived := cmpopts.IgnoreMapEntries(func(key string, _ any) bool {
			return rel == release.First && key == "mac" || key == "start_files" || key == "start_dir"
		})
		for _, source := range []string{"log", "snapshot"} {
			c.bootFromRaft(source)
			got := old.raftListings()
			got["events"] = got["events"][:min(len(got["events"]), len(want["events"]))] // the boot adds some
			fieldsLike(want["events"], got["events"])
			if rel == release.First { // after the loss of a leader its bills lack lost_work, which is now derived
				fieldsLike(want["job 2"], got["job 2"])
			}
			if diff := cmp.Diff(want, got, derived); diff != "" {
				c.t.Fatalf("state from the raft %s of %s (-written +read):\n%s", source, rel, diff)
			}
			if source == "snapshot" {
				s.wantUndisturbed(before + s.restartOn(c))
			}
			c.must("lam", "halt")
		}
	})
}

// buildSnapshotting returns the programs of a release, with a lamd that takes a snapshot after every
// change instead of every 2048. That has no option; nothing else differs.
func (c *cluster) buildSnapshotting(rel release.Commit) string {
	source, dir, tmp := rel.Source(c.t), c.dir+"/bin", c.t.TempDir()
	const usual, eager = "rc.SnapshotInterval = 30 * time.Second", "rc.SnapshotInterval, rc.SnapshotThreshold = 200*time.Millisecond, 1"
	text, err := os.ReadFile(source + "/scheduler/scheduler.go")
	if err != nil || !strings.Contains(string(text), usual) {
		c.t.Fatalf("the snapshot interval of %s was not found: %v", rel, err)
	}
	if err := errors.Join(
		os.WriteFile(tmp+"/scheduler.go", []byte(strings.Replace(string(text), usual, eager, 1)), 0o600),
		os.WriteFile(tmp+"/overlay.json", fmt.Appendf(nil, `{"Replace":{"scheduler/scheduler.go":%q}}`, tmp+"/scheduler.go"), 0o600),
		os.CopyFS(dir, os.DirFS(rel.Programs(c.t))),
	); err != nil {
		c.t.Fatal(err)
	}
	cmd := exec.CommandContext(c.t.Context(), "go", "build", "-trimpath", "-buildvcs=false", "-overlay", tmp+"/overlay.json", "-o", dir+"/lamd", "./cmd/lamd")
	cmd.Dir, cmd.Env = source, append(os.Environ(), "CGO_ENABLED=0")
	if out, err := cmd.CombinedOutput(); err != nil {
		c.t.Fatalf("build lamd of %s: %v\n%s", rel, err, out)
	}
	return dir
}

// raftListings returns what lam shows of the replicated state, by command.
func (c *cluster) raftListings() map[string][]any {
	all := map[string][]any{}
	for _, command := range []string{"events", "jobs", "job 1", "job 2"} {
		all[command] = c.listing(command)
	}
	return all
}

// saveRaft copies the raft directories to saved/NODE/raft, as a halt removes them, and returns their
// state. It repeats that until nothing changes meanwhile and every node has a snapshot of all events.
func (c *cluster) saveRaft() (state map[string][]any) {
	const save = `rm -rf saved && mkdir saved && cd s && cp -r --parents */raft */boot ../saved`
	const unchanged = `cd s && for d in */raft; do diff -r $d ../saved/$d || exit; done`
	c.await(releaseWait, "a copy of the raft state, with snapshots", func() bool {
		state = c.raftListings()
		return c.command(releaseWait, "/bin/sh", "-c", save).Run() == nil &&
			!slices.ContainsFunc([]string{"n1", "n2", "n3"}, func(node string) bool {
				return newestSnapshot(c.dir+"/saved/"+node+"/raft").LastSeq != len(state["events"])
			}) &&
			cmp.Equal(state, c.raftListings()) && c.command(releaseWait, "/bin/sh", "-c", unchanged).Run() == nil
	})
	return state
}

// snapshotPosition is the last log entry and the last event in a snapshot.
type snapshotPosition struct {
	Index   uint64 `json:"index"`
	LastSeq int    `json:"last_seq"`
}

// newestSnapshot returns the zero position if the raft directory has no complete snapshot.
func newestSnapshot(dir string) (newest snapshotPosition) {
	names, _ := filepath.Glob(dir + "/snapshots/*[0-9]/state.bin")
	for _, name := range names {
		var at snapshotPosition
		if text, err := os.ReadFile(name); err == nil && json.Unmarshal(text, &at) == nil && at.Index > newest.Index {
			newest = at
		}
	}
	return newest
}

// bootFromRaft boots with the saved "log" or "snapshot". A boot discards raft directories, so each
// node's is put in place just before its daemon starts.
func (c *cluster) bootFromRaft(source string) {
	c.must("/bin/cp", "-r", "saved", source)
	for _, node := range []string{"n1", "n2", "n3"} {
		dir := filepath.Join(c.dir, source, node, "raft")
		drop := dropCoveredEntries
		if source == "log" {
			drop = func(dir string) error { return os.RemoveAll(dir + "/snapshots") }
		}
		if err := drop(dir); err != nil {
			c.t.Fatal(err)
		}
	}
	// The nodes get their old boot numbers again. With new ones, the log would declare their images lost.
	c.must("/bin/sh", "-ec", `cd saved; for f in */boot; do n=$(cat $f); rm ../s/$f; [ $n = 1 ] || echo $((n-1)) >../s/$f; done`)
	const daemon = `from=$1 to=$2; shift 2
for word; do [ "$before" = --node ] && node=$word; before=$word; done
[ -d "$from/$node/raft" ] && mkdir -p "$to/$node" && mv "$from/$node/raft" "$to/$node/"
exec "$@"`
	c.must("/bin/sh", "-c", `echo "$0" >daemon.sh`, daemon)
	c.bootAgain(2, 1, "--daemon", fmt.Sprintf("/bin/sh %[1]s/daemon.sh %[1]s/%[2]s %[1]s/s %[3]s/lamd run", c.dir, source, c.bins))
}

// dropCoveredEntries compacts the log in a raft directory up to its newest snapshot.
func dropCoveredEntries(dir string) error {
	log, err := raftlog.Open(dir + "/raft.db")
	if err != nil {
		return err
	}
	return errors.Join(log.DeleteRange(1, newestSnapshot(dir).Index), log.Close())
}
