package journal

import (
	"testing"

	"github.com/lampause/lampause/job"
)

// A job that binds a socket in its directory ends the tracking of writers for the epoch. When it then
// reopens its log, the open is not counted, and must not pass for another writer's.
func TestOwnAppendsAreRolledBackWithoutTracking(t *testing.T) {
	for name, c := range map[string]struct{ openAtEpoch, otherNode bool }{
		"open at the epoch":               {openAtEpoch: true},
		"opened later":                    {},
		"open at the epoch, another node": {openAtEpoch: true, otherNode: true},
		"opened later, another node":      {otherNode: true},
	} {
		t.Run(name, func(t *testing.T) {
			r := newWatchedRig(t)
			r.create("log", "old")
			if c.openAtEpoch {
				r.hold("log", appendFlags)
			}
			r.begin(1, r.writers()...)
			if !c.openAtEpoch {
				r.hold("log", appendFlags)
			}
			writer := r
			if c.otherNode {
				writer = startJob(t, r.cfg)
			}
			r.ok(writer.j.Note(r.at("socket"), Naming))
			writer.add("log", "+job")
			r.settle()
			writer.die()

			notes, err := r.resume(1, job.ConflictLeave)
			r.ok(err)
			if got := differs(notes); got != nil {
				t.Errorf("notes %q", got)
			}
			same(t, tree{"log": "old"}, r.files())
		})
	}
}
