package journal

import (
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/journal/internal/record"
	"github.com/lampause/lampause/journal/internal/store"
)

// TestUnreadSamples: a large file of which no sample could be read is named.
func TestUnreadSamples(t *testing.T) {
	r := newRig(t)
	r.create("log", noise(record.LargestAtEpoch+1))
	f, w := r.appender("log")
	r.begin(1, w)
	v := r.j.Volumes[0]
	log, err := v.Store.LookFresh(unix.AT_FDCWD, r.at("log").Name)
	r.ok(err)
	r.ok(v.Recording.Store.Table.Remove(store.Record(store.Samples, log.ID)))
	r.ok(v.Recording.Store.Note(store.Record(store.Samples, log.ID), strings.TrimSpace(strings.Repeat("- ", store.SampleCount))))
	_, err = f.WriteString("more")
	r.ok(err)
	if notes := r.back(1, "a"); len(notes) != 1 || !strings.Contains(notes[0], "could not be read at the checkpoint") {
		t.Errorf("notes: %q", notes)
	}
}
