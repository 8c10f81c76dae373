package restart

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/rs/zerolog"
	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/engine/pid1"
	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/base/wait"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/migrate"
	"github.com/lampause/lampause/process/anonmem"
	"github.com/lampause/lampause/process/ptrace"
)

// Standby keeps the processes of a pod ready below Init, and brings their memory forward: from the images of
// successive epochs, or from the running pod. Processes that no longer fit are built anew. The zero value, with
// Init and Log, has none. It is used by one goroutine at a time.
type Standby struct {
	Init Init
	Log  zerolog.Logger

	procs  *migrate.Standby // nil for none
	image  *image.Reader    // that the memory is from, if it is
	offset pid1.Clocks      // of their clocks from ours
	note   string           // of Init.SetClocks
}

// A process cannot change its clocks once it is built, and they must not step back when it takes over. So a
// standby's run clockLead ahead of those of its pod, as far as wall clocks tell. If they turn out to be behind,
// they get clockWait to catch up.
const (
	clockLead = 20 * time.Millisecond
	clockWait = 200 * time.Millisecond
)

// Version returns the version of the memory, and how much of it is here and is lacking.
func (s *Standby) Version() (v anonmem.Version, have, lack int64) {
	if s.procs == nil || s.procs.Spent() {
		return "", 0, 0
	}
	have, lack = s.procs.Bytes()
	return s.procs.Version(), have, lack
}

// Resident returns how much memory the processes take.
func (s *Standby) Resident() int64 {
	if s.procs == nil || s.procs.Spent() {
		return 0
	}
	return s.procs.Resident()
}

// Advance turns the standby towards o, and returns the pages that it lacks. After an error it is empty.
//
// Expected errors: those of migrate.NewStandby and migrate.Standby.Advance.
func (s *Standby) Advance(ctx context.Context, o *anonmem.Outline) (pages anonmem.Pages, err error) {
	if s.procs == nil || !s.procs.Fits(o.Shape) || !s.catchUp(ctx, o.Shape.Clock) {
		if err = s.Empty(ctx); err == nil {
			err = s.build(ctx, o.Shape)
		}
	}
	if s.closeImage(); err == nil {
		pages, err = s.procs.Advance(ctx, o)
	}
	if err != nil {
		return nil, errors.Join(err, s.Empty(ctx))
	}
	return pages, nil
}

// catchUp reports whether the clocks of the processes have reached c.
func (s *Standby) catchUp(ctx context.Context, c image.Clock) bool {
	now := ownClocks()
	behind := time.Duration(max(c.MonotonicNS-now.MonotonicNS-s.offset.MonotonicNS, c.BoottimeNS-now.BoottimeNS-s.offset.BoottimeNS))
	return behind <= 0 || behind <= clockWait && wait.Sleep(ctx, behind)
}

func ownClocks() pid1.Clocks {
	var m, b unix.Timespec
	_ = unix.ClockGettime(unix.CLOCK_MONOTONIC, &m) // they always exist
	_ = unix.ClockGettime(unix.CLOCK_BOOTTIME, &b)
	return pid1.Clocks{MonotonicNS: m.Nano(), BoottimeNS: b.Nano()}
}

func (s *Standby) build(ctx context.Context, m *image.Manifest) (err error) {
	host, err := image.LocalHost()
	if err != nil {
		return err
	}
	if m.Host.VDSO != host.VDSO {
		return fmt.Errorf("%w: the processes ran on another kernel", image.ErrMismatch)
	}
	lead := int64(max(0, time.Since(m.Clock.Wall)) + clockLead)
	to := pid1.Clocks{MonotonicNS: m.Clock.MonotonicNS + lead, BoottimeNS: m.Clock.BoottimeNS + lead}
	if s.note, err = s.Init.SetClocks(ctx, to); err != nil {
		return err
	}
	now := ownClocks() // read afterwards, so the offsets are not overestimated
	s.offset = pid1.Clocks{MonotonicNS: to.MonotonicNS - now.MonotonicNS, BoottimeNS: to.BoottimeNS - now.BoottimeNS}
	seeds, pids, err := startSeeds(ctx, s.Init, m)
	if err == nil {
		s.procs, err = migrate.NewStandby(ctx, migrate.Config{Log: s.Log, Seeds: pids}, m)
	}
	err = errors.Join(err, endSeeds(seeds))
	for _, pid := range pids { // the next seeds may need their numbers
		err = errors.Join(err, ptrace.AwaitReaped(ctx, pid))
	}
	return err
}

// Receive stores a stream of the pages that Advance asked for.
//
// Expected errors: those of anonmem.Receive.
func (s *Standby) Receive(ctx context.Context, r io.Reader) error {
	if s.procs == nil || s.procs.Spent() {
		return errors.New("the memory was given up")
	}
	return s.procs.Write(func(write anonmem.Access) error { return anonmem.Receive(ctx, r, write) })
}

// Follow brings the memory to an image, reading only what differs from the one before, and no more than leaves
// the standby with limit bytes. It takes ownership of r.
//
// Expected errors: those of Advance; image.ErrCorrupt.
func (s *Standby) Follow(ctx context.Context, r *image.Reader, limit int64) error {
	o, err := migrate.OutlineOf(r, s.image)
	var pages anonmem.Pages
	if err == nil {
		pages, err = s.Advance(ctx, o)
	}
	if err != nil {
		return errors.Join(err, r.Close())
	}
	s.image = r
	have, _ := s.procs.Bytes()
	room := uint64(max(0, limit-have)) &^ (image.PageSize - 1)
	for pid, list := range pages {
		pages[pid] = nil
		for _, part := range list {
			if n := min(part.Len(), room); n > 0 {
				pages[pid], room = append(pages[pid], kernel.Range{Start: part.Start, End: part.Start + n}), room-n
			}
		}
	}
	return s.procs.Load(ctx, r, pages)
}

// emptyMax bounds the wait for killed processes.
const emptyMax = time.Minute

// Empty ends the processes, unless Pod.Build has taken them over.
func (s *Standby) Empty(ctx context.Context) error {
	procs := s.procs
	s.procs = nil
	if s.closeImage(); procs == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), emptyMax)
	defer cancel()
	return procs.Kill(ctx)
}

// Close is Empty for a pod that ends: its init may be gone, and would not reap them.
func (s *Standby) Close() error {
	procs := s.procs
	s.procs = nil
	if s.closeImage(); procs == nil {
		return nil
	}
	return procs.Close()
}

func (s *Standby) closeImage() {
	if s.image != nil {
		_ = s.image.Close() // read only
		s.image = nil
	}
}
