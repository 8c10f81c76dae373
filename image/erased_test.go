package image

import (
	"errors"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

func TestErasedAnswers(t *testing.T) {
	none := AltStack{Flags: 2} // SS_DISABLE
	for name, c := range map[string]struct {
		fds, timers, flags int // flags are those of the last descriptor
		stack              AltStack
		owners             []FileOwner
		lost               string
	}{
		"intact":               {fds: 15000, stack: none},
		"alternate stack":      {fds: 15000, stack: AltStack{SP: 4096, Size: 8192}},
		"descriptors":          {fds: 2200, lost: "signal handlers"},
		"timers":               {fds: 3, timers: 2200, lost: "signal handlers"},
		"owner":                {fds: 1980, flags: unix.O_ASYNC, stack: none, lost: "descriptor 1979"},
		"recorded no owner":    {fds: 1980, flags: unix.O_ASYNC, stack: none, owners: []FileOwner{{FD: 1979}}},
		"few without an owner": {fds: intactQueries, flags: unix.O_ASYNC, stack: none},
	} {
		p := Process{PID: 1, Threads: []Thread{{TID: 1, AltStack: c.stack, Rights: &Rights{}}}, PTimers: make([]PosixTimer, c.timers), Owners: c.owners}
		for num := range c.fds {
			p.FDs = append(p.FDs, FD{Num: num, Desc: 1})
		}
		p.FDs[c.fds-1].Desc = 2
		m := Manifest{Version: Version, Processes: []Process{p}, Descriptions: []Description{{Kind: FDEpoll}, {Kind: FDEpoll, Flags: c.flags}}}
		if err := m.Validate(); (err == nil) != (c.lost == "") || err != nil && !(errors.Is(err, ErrCorrupt) && strings.Contains(err.Error(), c.lost)) {
			t.Errorf("%s: %v, want the loss of %q", name, err, c.lost)
		}
	}
}
