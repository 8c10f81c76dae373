package process

import (
	"fmt"
	"strings"
	"testing"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel/procfs"
)

// text is a plan in one line.
func (p *tablePlan) text() string {
	var steps []string
	add := func(format string, a ...any) { steps = append(steps, fmt.Sprintf(format, a...)) }
	for _, e := range p.unregister {
		add("take %d out of %d", e.fd, e.set)
	}
	for _, num := range p.close {
		add("close %d", num)
	}
	for _, fd := range p.flag {
		add("flag %d", fd.Num)
	}
	for _, fd := range p.install {
		add("install %d", fd.Num)
	}
	for _, f := range p.locks {
		add("%d locks by %d", len(f.want), f.fd)
	}
	return strings.Join(steps, ", ")
}

// TestPlanTable: descriptors 3 and 4 are two descriptions of one file, 5 is an epoll set.
func TestPlanTable(t *testing.T) {
	file := &image.FileState{MappedFile: image.MappedFile{Ino: 9}}
	descs := []image.Description{{Kind: image.FDFile, File: file}, {Kind: image.FDFile, File: file}, {Kind: image.FDEpoll}}
	fds := []image.FD{{Num: 3, Desc: 1}, {Num: 4, Desc: 2}, {Num: 5, Desc: 3, CloExec: true}}
	other := func(num int) descriptor { return descriptor{FD: image.FD{Num: num}, info: &procfs.FDInfo{}} }
	held := func(start int64) []procfs.Lock {
		return []procfs.Lock{{Kind: procfs.LockPOSIX, Start: start, End: start}}
	}
	lock := func(num int, start int64) image.FileLock {
		return image.FileLock{Kind: "posix", FD: num, Start: start, Length: 1}
	}
	type all = []descriptor
	for _, c := range []struct {
		what  string
		have  func(d all) all
		locks []image.FileLock
		plan  string
	}{
		{what: "nothing has changed", have: func(d all) all { return d }},
		{what: "a new process", have: func(all) all { return all{other(0), other(3)} }, plan: "close 0, install 3, install 4, install 5"},
		{what: "closed since", have: func(d all) all { return d[1:] }, plan: "install 3"},
		{what: "replaced since", have: func(d all) all { d[1] = other(4); return d }, plan: "install 4"},
		{what: "close-on-exec", have: func(d all) all { d[0].CloExec, d[2].CloExec = true, false; return d }, plan: "flag 3, flag 5"},
		{what: "opened and registered since", have: func(d all) all {
			d[2].info.Epoll = []procfs.EpollTarget{{FD: 3}, {FD: 6}, {FD: 7}}
			return append(d, other(6))
		}, plan: "take 6 out of 5, close 6"},
		{what: "locked since", have: func(d all) all { d[1].locks = held(0); return d }, plan: "0 locks by 4"},
		{what: "unlocked since", have: func(d all) all { return d }, locks: []image.FileLock{lock(3, 0), lock(4, 7)}, plan: "2 locks by 3"},
		{what: "the same lock by another descriptor", have: func(d all) all { d[1].locks = held(0); return d }, locks: []image.FileLock{lock(3, 0)}},
		{what: "another range", have: func(d all) all { d[1].locks = held(1); return d }, locks: []image.FileLock{lock(3, 0)}, plan: "1 locks by 3"},
		{
			what: "closing may take a lock away", have: func(d all) all { d[0].locks = held(0); return append(d, other(6)) },
			locks: []image.FileLock{lock(3, 0)}, plan: "close 6, 1 locks by 3",
		},
		{what: "a lock goes with its descriptor", have: func(d all) all { d[1].Desc, d[1].locks = 0, held(0); return d }, plan: "install 4"},
		{what: "a lock of a description", have: func(d all) all { d[0].locks = []procfs.Lock{{Kind: procfs.LockOFD}}; return d }},
	} {
		var have all
		for _, fd := range fds {
			have = append(have, descriptor{FD: fd, info: &procfs.FDInfo{}})
		}
		p := planTable(c.have(have), &image.Process{FDs: fds, Locks: c.locks}, descs)
		if got := p.text(); got != c.plan || (got == "") != (len(p.left()) == 0) {
			t.Errorf("%s: %q, want %q; left would be %v", c.what, got, c.plan, p.left())
		}
	}
}
