package launch

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/engine/pid1"
	"github.com/lampause/lampause/internal/kernel/cpus"
	"github.com/lampause/lampause/job"
)

// homes are the processors that each rank of a pod may run on: those it is bound to,
// or all that the pod may use.
type homes struct {
	of     map[job.Rank]cpus.Set
	before map[job.Rank]cpus.Set // of rebuilt ranks, on their previous node
	claims *os.File              // nil: none
	where  cpus.Topology         // nil: not needed

	lockFile string // whose locks are the claims; "" is /dev/null, which all pods of a machine share
}

// find assigns processors to every rank. If there are not enough free cores for all, the ranks stay
// unbound and why gives the reason: two ranks that share a core while other cores are idle run
// slower than unbound ranks.
func (h *homes) find(b job.Binding, ranks []job.Rank) (why string) {
	_ = h.claims.Close() // left from an earlier attempt; closing nil is harmless
	usable, err := cpus.Usable()
	if err != nil {
		return err.Error()
	}
	h.of = map[job.Rank]cpus.Set{}
	for _, r := range ranks {
		h.of[r] = usable
	}
	if b == (job.Binding{}) {
		return ""
	}
	if h.where, err = cpus.Read(cpus.System, usable); err != nil {
		return err.Error()
	}
	if b.To == "" {
		return ""
	}
	seats := h.where.Seats(b)
	if b.To.Shared() && len(seats) > 0 {
		for i, r := range ranks {
			h.of[r] = seats[i%len(seats)]
		}
		return ""
	}
	own, err := h.reserve(ranks, seats)
	switch {
	case err != nil:
		return err.Error()
	case len(own) < len(ranks):
		return fmt.Sprintf("there are free cores for %d of them", len(own))
	}
	h.of = own
	return ""
}

// reserve gives the ranks seats that no other pod of this machine holds: nodes of a local cluster
// share their processors, and a node may run several jobs. If there are not enough for all ranks, it
// reserves none.
//
// Expected errors: those of fcntl(2).
func (h *homes) reserve(ranks []job.Rank, seats []cpus.Set) (map[job.Rank]cpus.Set, error) {
	f, err := os.OpenFile(cmp.Or(h.lockFile, os.DevNull), os.O_RDWR, 0)
	if err != nil {
		return nil, err
	}
	own := map[job.Rank]cpus.Set{}
	for _, s := range seats {
		if len(own) == len(ranks) {
			break
		}
		free, err := claim(f, s)
		if err != nil {
			return nil, errors.Join(err, f.Close())
		}
		if free {
			own[ranks[len(own)]] = s
		}
	}
	if len(own) < len(ranks) {
		return own, f.Close()
	}
	h.claims = f
	return own, nil
}

// claimsAt is the offset of the lock for processor 0. No other program locks that far beyond the end
// of a file.
const claimsAt = 1 << 40

// claim locks a byte for each processor of s, and reports whether all were free;
// otherwise it locks none. The file is /dev/null: it is the same for all pods of a
// machine, whatever namespaces they are in, and never left behind. The kernel drops
// the locks with the pod, however that ends.
//
// Expected errors: those of fcntl(2). Source: there, open file description locks.
func claim(f *os.File, s cpus.Set) (bool, error) {
	for i, cpu := range s {
		err := lock(f, unix.F_WRLCK, cpu)
		if err == nil {
			continue
		}
		for _, cpu := range s[:i] {
			if err := lock(f, unix.F_UNLCK, cpu); err != nil {
				return false, err
			}
		}
		if errors.Is(err, unix.EAGAIN) || errors.Is(err, unix.EACCES) {
			return false, nil
		}
		return false, err
	}
	return true, nil
}

func lock(f *os.File, how int16, cpu int) error {
	l := unix.Flock_t{Type: how, Whence: io.SeekStart, Start: claimsAt + int64(cpu), Len: 1}
	if err := unix.FcntlFlock(uintptr(pid1.FD(f)), unix.F_OFD_SETLK, &l); err != nil {
		return fmt.Errorf("claim processor %d: %w", cpu, err)
	}
	return nil
}

// settle finds processors for the ranks; before has the previous processors of rebuilt ranks, and
// may be incomplete.
func (p *Processes) settle(before map[job.Rank]cpus.Set) (why string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.homes.before = before
	if why = p.homes.find(p.cfg.Spec.Bind, p.cfg.Local); why != "" {
		p.cfg.Log.Warn().Str("cause", why).Msg("ranks are not bound")
	}
	return why
}

// Resettle finds processors on this node for ranks that are about to be rebuilt; before has their
// processors on the previous node. note is for the user, "" when nothing has changed.
func (p *Processes) Resettle(before map[job.Rank]cpus.Set) (note string) {
	if why := p.settle(before); why != "" {
		return fmt.Sprintf("ranks %v are not bound to processors any more: %s", p.cfg.Local, why)
	}
	return ""
}

// Moved translates the affinity that a thread of rank r had on its previous node to this node. Both
// are bit masks.
func (p *Processes) Moved(r job.Rank, affinity []uint64) []uint64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.homes.before[r] == nil || p.homes.of[r] == nil { // an image of an older version
		return affinity
	}
	return cpus.Moved(affinity, p.homes.before[r], p.homes.of[r])
}

// Homes returns the processors that each rank may run on.
func (p *Processes) Homes() map[job.Rank]cpus.Set {
	p.mu.Lock()
	defer p.mu.Unlock()
	return maps.Clone(p.homes.of)
}

// reportBinding prints the binding of rank r on its standard error, in the format of Open MPI's
// launcher. why is printed even if no report was requested.
func (p *Processes) reportBinding(r job.Rank, why string, to io.Writer) error {
	p.mu.Lock()
	text := ""
	if p.cfg.Spec.Bind.Report && p.homes.where != nil {
		text = fmt.Sprintf("[%s:%d] MCW rank %d %s\n", p.cfg.Node, os.Getpid(), r, p.homes.where.Report(p.homes.of[r]))
	}
	if why != "" && r == p.cfg.Local[0] {
		text += fmt.Sprintf("[%s:%d] ranks %v are not bound: %s\n", p.cfg.Node, os.Getpid(), p.cfg.Local, why)
	}
	p.mu.Unlock()
	if text == "" {
		return nil
	}
	_, err := io.WriteString(to, text)
	return err
}
