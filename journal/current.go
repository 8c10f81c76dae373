package journal

import (
	"fmt"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/journal/internal/gate"
	"github.com/lampause/lampause/journal/internal/store"
	"github.com/lampause/lampause/journal/internal/vfs"
)

const remoteTick = 50 * time.Millisecond

// tick is how often pending calls and closed files are looked at.
func (v *volume) tick() time.Duration {
	if v.store.Remote {
		return remoteTick
	}
	return 10 * time.Millisecond
}

// openGate follows Furnish.
func (v *volume) openGate(alone bool, switches *atomic.Uint64) {
	cfg := gate.Config{Tick: v.tick(), Patience: v.store.Patience, Switches: switches, Sync: v.sync, Lost: func() {
		v.store.Report.Advise(v.store.Place.Path + ": a node that seems to be lost was changing files: those that several nodes change at the same moment may not go back")
	}}
	cfg.Expired = func() {
		v.store.Report.Tell(v.store.Place.Path + ": a node stalled while it was changing files, and its lease expired: after a rollback, check the files that several nodes change")
	}
	if v.store.Alone = alone && !v.store.Remote; !v.store.Alone {
		cfg.Peers = func() gate.Dir { return gate.Dir{FD: v.store.Peers.FD} }
	}
	v.gate = gate.New(cfg)
}

// everywhere is the exclusion of all other calls.
func (v *volume) everywhere() exclusion {
	if v.store.Alone {
		return thisNode
	}
	return allNodes
}

// recordCost is the number of inodes that a frequent record takes.
func (v *volume) recordCost() int64 {
	if v.store.Alone {
		return 0
	}
	return 1
}

// sync follows a time in which another node may have begun an epoch, or given a name to another directory.
func (v *volume) sync() {
	v.switching.Lock()
	defer v.switching.Unlock()
	if v.lock == nil || v.e == nil || !v.store.Remote {
		return
	}
	var st unix.Statx_t
	if unix.Statx(int(v.lock.Fd()), "", unix.AT_EMPTY_PATH|unix.AT_STATX_FORCE_SYNC, unix.STATX_BASIC_STATS, &st) != nil {
		v.forgetLocked()
		return
	}
	if st.Ctime != v.synced {
		v.synced = st.Ctime
		v.e.mu.Lock()
		defer v.e.mu.Unlock()
		clear(v.e.dirs) // so that their paths are looked up again
		clear(v.e.visited)
	}
}

// announceBarrier makes other nodes distrust their caches at their next sync.
func (v *volume) announceBarrier() {
	if v.store.Remote {
		_ = unix.UtimesNanoAt(v.store.Place.FD, store.Lock, nil, 0) // else they see the change within a minute
	}
}

// current returns the journal in which a change is recorded, nil if there is none. The caller closes it. Another
// process may have begun a newer one since the last change.
func (v *volume) current() *epoch {
	v.switching.Lock()
	defer v.switching.Unlock()
	if v.lock != nil && store.IsRetired(v.lock, unix.AT_STATX_DONT_SYNC) {
		v.forgetLocked()
	}
	err := v.findNewest()
	if vfs.Vanished(err) { // a journal was given up between the list and its opening
		err = v.findNewest()
	}
	if err != nil { // the journals were removed: no reason for a program to fail
		v.store.Report.Tell(fmt.Sprintf("%s: files do not go back until the next checkpoint: %v", v.store.Place.Path, err))
		v.known = true
	}
	if v.e != nil {
		v.e.users.Add(1)
	}
	return v.e
}

// inEpoch calls do with the current journal, if there is one. The caller holds Journal.mu.
func (v *volume) inEpoch(do func(e *epoch)) {
	if e := v.current(); e != nil {
		defer e.close()
		do(e)
	}
}

// findNewest sets v.e, unless it is known. The caller holds v.switching.
func (v *volume) findNewest() error {
	if v.known {
		return nil
	}
	lock, err := v.store.OpenFile(store.Lock) // before the epochs are listed
	if err != nil {
		return err
	}
	all, err := v.store.Epochs()
	if err == nil && len(all) > 0 {
		if v.e, err = v.openToRecord(all[len(all)-1]); err == nil {
			v.lock = lock
			err = v.e.prepare()
		}
	}
	if v.lock, v.known = lock, true; err != nil {
		v.forgetLocked()
	}
	return err
}

// forget closes the journals. The next change checks which epoch is the newest.
func (v *volume) forget() {
	v.switching.Lock()
	defer v.switching.Unlock()
	v.forgetLocked()
}

func (v *volume) forgetLocked() {
	if v.e != nil {
		v.e.watcher.End()
		v.e.close()
	}
	v.lock.Close()
	v.e, v.known, v.lock = nil, false, nil
	v.store.CloseEpochs()
}

// quiesce finishes the pending calls, and logs the files that the job has closed. All processes are frozen.
func (v *volume) quiesce() {
	v.gate.Drain()
	v.switching.Lock()
	defer v.switching.Unlock()
	if v.e != nil {
		v.e.watcher.Settle()
	}
}

// standStill waits until no call is being recorded, and blocks new calls until goOn is called.
func (j *Journal) standStill() (goOn func()) {
	j.env.Stands.Add(1)
	j.mu.Lock()
	j.dirs.clear()
	return func() {
		j.mu.Unlock()
		j.env.Stands.Add(-1)
	}
}
