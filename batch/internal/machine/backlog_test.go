package machine

import (
	"testing"
	"time"
)

func TestMarginCoversNewScratch(t *testing.T) {
	var b backlog
	b.saved(Checkpointed{New: 1 << 30, Took: 10 * time.Second})
	b.saved(Checkpointed{New: 1 << 20, Took: time.Second})
	b.bytes = 30 << 30
	for _, chosen := range []time.Duration{0, time.Minute} {
		p := pace{interval: time.Hour, before: chosen, left: 9 * time.Minute, took: time.Second}
		if wait, _ := p.next(); wait < 8*time.Minute {
			t.Errorf("without scratch files the last checkpoint begins in %v", wait)
		}
		p.extra = b.duration()
		if wait, last := p.next(); wait > 0 || !last {
			t.Errorf("30 GiB take %v, and the next checkpoint begins in %v (last: %v)", p.extra, wait, last)
		}
	}
}
