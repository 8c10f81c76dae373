package conduct

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/lampause/lampause/job"
)

// Config holds the time limits of the conductor, and what it calls. Zero fields
// get the defaults named here. The limits of starts, ops and copies count the time without progress.
type Config struct {
	// SetDigest makes the digest of an epoch out of those of its pods' images;
	// default: SHA-256 over the lines "POD DIGEST".
	SetDigest func(map[job.PodIndex]string) string

	// Standby says that the driver carries out Standby actions. Without them spares keep no memory ready, and
	// pods leave drained nodes by a rollback.
	Standby bool

	// Measure says that the driver carries out ReadCPU, and answers a Drop that has a Ref. Without that, no cost of
	// checkpoints is known, and an automatic interval stays at its shortest.
	Measure bool

	Await Await

	Lease       time.Duration // of a pod, counted from the request for renewal; default 1 s
	LeaseMargin time.Duration // added before the leader believes a lease expired; default 250 ms

	Silence time.Duration // of a node with pods that renews no lease, before it counts as dead; default 10 s
	Absence time.Duration // of a pod in its node's roll calls, before it counts as gone; default 3 s

	Outage    time.Duration // how long most nodes may be unreachable together before they count as dead; default 1 min
	Settle    time.Duration // from the first verdict on a node to the log entry, to batch further verdicts; default 100 ms
	CrashHold time.Duration // a crash is held this long, as a node's death may have caused it; default 250 ms
	CrashMax  time.Duration // ... and this long at most while a node of the job is under suspicion; default 6 s

	Retry      time.Duration // before an undelivered request is repeated; default 100 ms
	StartMax   time.Duration // StartPod; default 30 s
	PrepareMax time.Duration // OpPrepare; more than pods give their programs; default 15 s
	FreezeMax  time.Duration // each op between freeze and resume, and more to capture much memory; default 5 s
	WriteMax   time.Duration // OpWrite; default 10 min
	CopyMax    time.Duration // Copy, and more for large images; default 10 min
	CopyTries  time.Duration // after a node was unreachable this long, another one gets the copy; default 20 s
	RestoreMax time.Duration // each op of a recovery, and more for large images and for locks; default 60 s
	FilesMax   time.Duration // ... except OpFiles; default 30 min
	ProposeMax time.Duration // Propose; default 10 s
	KillMax    time.Duration // KillPod; default 15 s
	SealMax    time.Duration // Seal, OpCommit, OpAbandon, OpSuspend; default 10 s

	CkptRetry    time.Duration // after an abandoned checkpoint, doubling up to CkptRetryMax; default 500 ms
	CkptRetryMax time.Duration // default 30 s

	// PrefetchBytes is the memory of a pod from which replicas are sent while images are written; default: never.
	PrefetchBytes int64

	// CommonDir says that all nodes write their images to one shared file system, where replicas are hard links.
	// To spare its server, jobs with an automatic interval get their periodic checkpoints from their clients.
	CommonDir bool
}

func (c Config) withDefaults() Config {
	if c.SetDigest == nil {
		c.SetDigest = setDigest
	}
	for _, d := range []struct {
		v *time.Duration
		d time.Duration
	}{
		{&c.Lease, time.Second},
		{&c.LeaseMargin, 250 * time.Millisecond},
		{&c.Silence, 10 * time.Second},
		{&c.Absence, 3 * time.Second},
		{&c.Outage, time.Minute},
		{&c.Settle, 100 * time.Millisecond},
		{&c.CrashHold, 250 * time.Millisecond},
		{&c.CrashMax, 6 * time.Second},
		{&c.Retry, 100 * time.Millisecond},
		{&c.StartMax, 30 * time.Second},
		{&c.PrepareMax, 15 * time.Second},
		{&c.FreezeMax, 5 * time.Second},
		{&c.WriteMax, 10 * time.Minute},
		{&c.CopyMax, 10 * time.Minute},
		{&c.CopyTries, 20 * time.Second},
		{&c.RestoreMax, time.Minute},
		{&c.FilesMax, 30 * time.Minute},
		{&c.ProposeMax, 10 * time.Second},
		{&c.KillMax, 15 * time.Second},
		{&c.SealMax, 10 * time.Second},
		{&c.CkptRetry, 500 * time.Millisecond},
		{&c.CkptRetryMax, 30 * time.Second},
	} {
		if *d.v == 0 {
			*d.v = d.d
		}
	}
	return c
}

func setDigest(pods map[job.PodIndex]string) string {
	h := sha256.New()
	for _, p := range slices.Sorted(maps.Keys(pods)) {
		fmt.Fprintf(h, "%d %s\n", p, pods[p])
	}
	return hex.EncodeToString(h.Sum(nil))
}
