package process

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/process/ptrace"
)

// rights gives every thread the user, groups and capabilities that it had. A thread cannot regain
// rights that it dropped. When rights change, the kernel resets the parent-death signal and the
// dumpable flag.
func rights(have, want *image.Process) []change {
	var list []change
	for i := range want.Threads {
		t := &want.Threads[i]
		k := slices.IndexFunc(have.Threads, func(h image.Thread) bool { return h.TID == t.TID })
		if t.Rights == nil || k < 0 || ptrace.RightsDiffer(have.Threads[k].Rights, t.Rights) == "" {
			continue
		}
		list = append(list, change{
			tid: t.TID, what: fmt.Sprintf("thread %d: rights", t.TID),
			do: func(ctx context.Context, f *ptrace.Frozen, th *ptrace.Thread) error {
				if _, err := f.SetRights(ctx, th, t.Rights); err != nil {
					return err
				}
				b := f.Batch(th)
				b.Call(unix.SYS_PRCTL, unix.PR_SET_PDEATHSIG, uint64(t.PDeathSig))
				return b.Run(ctx)
			},
		})
	}
	dumpable := func(p *image.Process) int { return p.Dumpable & 1 } // 2 is 0 for everybody but root
	if len(list) > 0 || dumpable(have) != dumpable(want) {
		list = append(list, ask(0, "whether it may dump core", unix.SYS_PRCTL, num(unix.PR_SET_DUMPABLE), num(dumpable(want))))
	}
	return list
}

// Permitted returns want, limited to the rights that a process with the rights have can obtain,
// and reports the differences: capabilities missing from have; groups other than its own, unless
// the process is root's and may call setgroups(2); and no_new_privs, which cannot be cleared.
func Permitted(have *image.Rights, want *image.Process, root bool) (got *image.Process, notes []string) {
	p := *want
	p.Threads = slices.Clone(want.Threads)
	for i := range p.Threads {
		t := &p.Threads[i]
		var differs string
		if t.Rights == nil {
			r := *have
			r.NoNewPrivs = r.NoNewPrivs || want.NoNewPriv
			t.Rights, differs = &r, "the image does not say what rights it had: it has those of the restart"
		} else {
			t.Rights, differs = permitted(have, t.Rights, root)
		}
		if differs != "" && !slices.Contains(notes, differs) {
			notes = append(notes, differs)
		}
	}
	return &p, notes
}

func permitted(have, img *image.Rights, root bool) (want *image.Rights, differs string) {
	w, notes := *img, []string(nil)
	w.Bounding &= have.Bounding
	w.Permitted &= have.Permitted
	w.Effective &= w.Permitted
	w.Inheritable &= have.Inheritable | have.Permitted
	w.Ambient &= w.Permitted & w.Inheritable
	if w.Permitted != img.Permitted {
		notes = append(notes, fmt.Sprintf("it lacks capabilities %x, which the restart does not have", img.Permitted&^w.Permitted))
	}
	if !root && !slices.Equal(have.Groups, img.Groups) {
		w.Groups = have.Groups
		notes = append(notes, "the user's supplementary groups have changed, as with each run of a Grid Engine job, and all processes have the new ones")
	}
	if have.NoNewPrivs && !img.NoNewPrivs {
		w.NoNewPrivs = true
		notes = append(notes, "it cannot gain rights by set-user-ID programs, as the restart cannot (no_new_privs)")
	}
	return &w, strings.Join(notes, "; ")
}
