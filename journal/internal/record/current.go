package record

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
func (v *Volume) tick() time.Duration {
	if v.Store.Remote {
		return remoteTick
	}
	return 10 * time.Millisecond
}

// openGate follows Furnish.
func (v *Volume) openGate(alone bool, switches *atomic.Uint64) {
	cfg := gate.Config{Tick: v.tick(), Patience: v.Store.Patience, Switches: switches, Sync: v.sync, Lost: func() {
		v.Store.Report.Tell(v.Store.Place.Path + ": a node that seems to be lost was changing files: after a rollback, check the files that several nodes change")
	}}
	cfg.Expired = func() {
		v.Store.Report.Tell(v.Store.Place.Path + ": a node stalled while it was changing files, and its lease expired: after a rollback, check the files that several nodes change")
	}
	if v.Store.Alone = alone && !v.Store.Remote; !v.Store.Alone {
		cfg.Peers = func() gate.Dir { return gate.Dir{FD: v.Store.Peers.FD} }
	}
	v.gate = gate.New(cfg)
}

// everywhere is the exclusion of all other calls.
func (v *Volume) everywhere() exclusion {
	if v.Store.Alone {
		return thisNode
	}
	return allNodes
}

// recordCost is the number of inodes that a frequent record takes.
func (v *Volume) recordCost() int64 {
	if v.Store.Alone {
		return 0
	}
	return 1
}

// sync follows a time in which another node may have begun an epoch, or given a name to another directory.
func (v *Volume) sync() {
	v.switching.Lock()
	defer v.switching.Unlock()
	if v.lock == nil || v.Recording == nil || !v.Store.Remote {
		return
	}
	var st unix.Statx_t
	if unix.Statx(int(v.lock.Fd()), "", unix.AT_EMPTY_PATH|unix.AT_STATX_FORCE_SYNC, unix.STATX_BASIC_STATS, &st) != nil {
		v.forgetLocked()
		return
	}
	if st.Ctime != v.synced {
		v.synced = st.Ctime
		v.Recording.mu.Lock()
		defer v.Recording.mu.Unlock()
		clear(v.Recording.dirs) // so that their paths are looked up again
		clear(v.Recording.visited)
	}
}

// announceBarrier makes other nodes distrust their caches at their next sync.
func (v *Volume) announceBarrier() {
	if v.Store.Remote {
		_ = unix.UtimesNanoAt(v.Store.Place.FD, store.Lock, nil, 0) // else they see the change within a minute
	}
}

// current returns the journal in which a change is recorded, nil if there is none. The caller closes it. Another
// process may have begun a newer one since the last change.
func (v *Volume) current() *Epoch {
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
		v.Store.Report.Tell(fmt.Sprintf("%s: files do not go back until the next checkpoint: %v", v.Store.Place.Path, err))
		v.known = true
	}
	if v.Recording != nil {
		v.Recording.users.Add(1)
	}
	return v.Recording
}

// InEpoch calls do with the current journal, if there is one. The caller holds Recorder.mu.
func (v *Volume) InEpoch(do func(e *Epoch)) {
	if e := v.current(); e != nil {
		defer e.close()
		do(e)
	}
}

// findNewest sets v.e, unless it is known. The caller holds v.switching.
func (v *Volume) findNewest() error {
	if v.known {
		return nil
	}
	lock, err := v.Store.OpenFile(store.Lock) // before the epochs are listed
	if err != nil {
		return err
	}
	all, err := v.Store.Epochs()
	if err == nil && len(all) > 0 {
		if v.Recording, err = v.openToRecord(all[len(all)-1]); err == nil {
			v.lock = lock
			err = v.Recording.prepare()
		}
	}
	if v.lock, v.known = lock, true; err != nil {
		v.forgetLocked()
	}
	return err
}

// Forget closes the journals. The next change checks which epoch is the newest.
func (v *Volume) Forget() {
	v.switching.Lock()
	defer v.switching.Unlock()
	v.forgetLocked()
}

func (v *Volume) forgetLocked() {
	if v.Recording != nil {
		v.Recording.Watcher.End()
		v.Recording.close()
	}
	v.lock.Close()
	v.Recording, v.known, v.lock = nil, false, nil
	v.Store.CloseEpochs()
}

// Quiesce finishes the pending calls, and logs the files that the job has closed. All processes are frozen.
func (v *Volume) Quiesce() {
	v.gate.Drain()
	v.switching.Lock()
	defer v.switching.Unlock()
	if v.Recording != nil {
		v.Recording.Watcher.Settle()
	}
}

// StandStill waits until no call is being recorded, and blocks new calls until goOn is called.
func (j *Recorder) StandStill() (goOn func()) {
	j.Env.Stands.Add(1)
	j.mu.Lock()
	j.dirs.clear()
	return func() {
		j.mu.Unlock()
		j.Env.Stands.Add(-1)
	}
}
