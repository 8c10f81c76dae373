package ptrace

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel/procfs"
)

// RightsAsk holds the calls of a batch that ask for the rights of a thread.
type RightsAsk struct {
	Status     *procfs.Status // of the thread
	at         uint64         // real, effective and saved user, and the same of the group
	uid, gid   *Call          // of the file system; nil: the effective ones
	securebits *Call
}

// AskRights appends to b the calls that ask for the rights of its thread; Answer
// returns them after Run.
//
// Expected errors: those of ReadStatus; ErrUnsupported.
func AskRights(b *Batch) (*RightsAsk, error) {
	st, err := procfs.ReadStatus(b.th.TID)
	if err != nil {
		return nil, err
	}
	if err := errors.Join(trapPending(st), b.f.CheckThread(st)); err != nil {
		return nil, err
	}
	q := &RightsAsk{Status: st, at: b.Alloc(24)}
	b.Call(unix.SYS_GETRESUID, q.at, q.at+4, q.at+8)
	b.Call(unix.SYS_GETRESGID, q.at+12, q.at+16, q.at+20)
	const nobody = 0xffffffff // no valid id: nothing is set
	if st.UID[3] != st.UID[1] {
		q.uid = b.Call(unix.SYS_SETFSUID, nobody)
	}
	if st.GID[3] != st.GID[1] {
		q.gid = b.Call(unix.SYS_SETFSGID, nobody)
	}
	q.securebits = b.Call(unix.SYS_PRCTL, unix.PR_GET_SECUREBITS)
	return q, nil
}

// Answer returns the rights.
func (q *RightsAsk) Answer(b *Batch) (*image.Rights, error) {
	st := q.Status
	raw, err := b.Read(q.at, 24)
	if err != nil {
		return nil, err
	}
	id := func(i int) uint32 { return binary.LittleEndian.Uint32(raw[4*i:]) }
	r := &image.Rights{
		UID: [4]uint32{id(0), id(1), id(2), id(1)}, GID: [4]uint32{id(3), id(4), id(5), id(4)},
		Groups: make([]uint32, len(st.Groups)), Secure: uint32(q.securebits.Ret), //nolint:gosec // some bits
		Inheritable: st.CapInh, Permitted: st.CapPrm, Effective: st.CapEff, Bounding: st.CapBnd, Ambient: st.CapAmb,
		NoNewPrivs: st.NoNewPrivs,
	}
	if q.uid != nil {
		r.UID[3] = uint32(q.uid.Ret) //nolint:gosec // ids have 32 bits
	}
	if q.gid != nil {
		r.GID[3] = uint32(q.gid.Ret) //nolint:gosec // likewise
	}
	for i, g := range st.Groups {
		r.Groups[i] = uint32(g) //nolint:gosec // likewise
	}
	return r, nil
}

// Rights returns the rights of thread th.
//
// Expected errors: those of Batch.Run.
func (f *Frozen) Rights(ctx context.Context, th *Thread) (*image.Rights, error) {
	b := f.Batch(th)
	q, err := AskRights(b)
	if err != nil {
		return nil, err
	}
	if err := b.Run(ctx); err != nil {
		return nil, err
	}
	return q.Answer(b)
}

// SetRights gives thread th exactly the rights want, as far as its present rights permit; changed
// is false if it already had them. A change resets the parent-death signal and the dumpable flag
// (prctl(2)): the caller sets both again.
//
// Expected errors: one that names what differs and cannot be changed.
func (f *Frozen) SetRights(ctx context.Context, th *Thread, want *image.Rights) (changed bool, err error) {
	have, err := f.Rights(ctx, th)
	if err != nil {
		return false, err
	}
	diff := RightsDiffer(have, want)
	if diff == "" {
		return false, nil
	}
	b := f.Batch(th)
	setRights(b, have, want)
	err = b.Run(ctx)
	if err == nil {
		if have, err = f.Rights(ctx, th); err == nil && RightsDiffer(have, want) != "" {
			err = unix.EPERM
		}
	}
	if err != nil {
		return true, fmt.Errorf("its rights cannot be put back (%s): %w", diff, err)
	}
	return true, nil
}

// setRights appends the calls that turn the rights have into want. Permitted
// capabilities are kept across the change of the user; those that are not wanted
// are dropped last, as the steps before may need them.
func setRights(b *Batch, have, want *image.Rights) {
	capset := func(effective, permitted, inheritable uint64) {
		const version3 = 0x20080522
		low := func(v uint64) uint64 { return v & 0xffffffff }
		b.Call(unix.SYS_CAPSET, b.Words(version3), b.Words(
			low(effective)|low(permitted)<<32, low(inheritable)|effective>>32<<32, permitted>>32|inheritable>>32<<32))
	}
	prctl := func(op, a, c uint64) { b.Call(unix.SYS_PRCTL, op, a, c, 0, 0) }
	keep := uint64(have.Secure >> 4 & 1)
	all := have.Permitted
	capset(all, all, have.Inheritable)
	if !slices.Equal(have.Groups, want.Groups) {
		list := make([]byte, 0, 4*len(want.Groups))
		for _, g := range want.Groups {
			list = binary.LittleEndian.AppendUint32(list, g)
		}
		b.Call(unix.SYS_SETGROUPS, uint64(len(want.Groups)), b.Bytes(list))
	}
	for n := range uint64(64) {
		if have.Bounding&^want.Bounding&(1<<n) != 0 {
			prctl(unix.PR_CAPBSET_DROP, n, 0)
		}
	}
	ids := have.UID != want.UID || have.GID != want.GID
	if ids {
		if keep == 0 {
			prctl(unix.PR_SET_KEEPCAPS, 1, 0)
		}
		b.Call(unix.SYS_SETRESGID, uint64(want.GID[0]), uint64(want.GID[1]), uint64(want.GID[2]))
		b.Call(unix.SYS_SETRESUID, uint64(want.UID[0]), uint64(want.UID[1]), uint64(want.UID[2]))
		capset(all, all, have.Inheritable)
		b.Call(unix.SYS_SETFSGID, uint64(want.GID[3]))
		b.Call(unix.SYS_SETFSUID, uint64(want.UID[3]))
		capset(all, all, have.Inheritable)
		if keep == 0 {
			prctl(unix.PR_SET_KEEPCAPS, 0, 0)
		}
	}
	if ids || have.Inheritable != want.Inheritable || have.Ambient != want.Ambient {
		capset(all, all, want.Inheritable)
		prctl(unix.PR_CAP_AMBIENT, unix.PR_CAP_AMBIENT_CLEAR_ALL, 0)
		for n := range uint64(64) {
			if want.Ambient&(1<<n) != 0 {
				prctl(unix.PR_CAP_AMBIENT, unix.PR_CAP_AMBIENT_RAISE, n)
			}
		}
	}
	const keepCaps = 1 << 4 // SECBIT_KEEP_CAPS: everybody may set it, by a call of its own
	if differ := have.Secure ^ want.Secure; differ&^keepCaps != 0 {
		prctl(unix.PR_SET_SECUREBITS, uint64(want.Secure), 0)
	} else if differ != 0 {
		prctl(unix.PR_SET_KEEPCAPS, uint64(want.Secure>>4&1), 0)
	}
	capset(want.Effective, want.Permitted, want.Inheritable)
	if want.NoNewPrivs {
		prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0)
	}
}

// RightsReach reports whether SetRights can give the rights want to a thread that has
// those of have. Source: capabilities(7), setresuid(2), setgroups(2).
func RightsReach(have, want *image.Rights) bool {
	may := func(capability int) bool { return have.Permitted&(1<<capability) != 0 }
	among := func(ids, of [4]uint32) bool { // the id of the file system is set last
		has := func(id uint32) bool { return slices.Contains(of[:3], id) }
		return ids == of || has(ids[0]) && has(ids[1]) && has(ids[2]) && slices.Contains(ids[:3], ids[3])
	}
	const lockBits, privileged = 0xaaaaaaaa, 0xef // each bit is followed by its lock; all but SECBIT_KEEP_CAPS
	locks, secure := have.Secure&lockBits, have.Secure^want.Secure
	inherited := want.Inheritable &^ have.Inheritable
	switch {
	case have.NoNewPrivs && !want.NoNewPrivs, secure&(locks|locks>>1) != 0:
		return false
	case want.Permitted&^have.Permitted != 0, (want.Bounding|inherited)&^have.Bounding != 0:
		return false
	case !may(unix.CAP_SETUID) && !among(want.UID, have.UID):
		return false
	case !may(unix.CAP_SETGID) && (!among(want.GID, have.GID) || !slices.Equal(have.Groups, want.Groups)):
		return false
	}
	return may(unix.CAP_SETPCAP) || secure&privileged == 0 && inherited&^have.Permitted == 0 && have.Bounding == want.Bounding
}

// RightsDiffer names what a thread has and what it should have, "" when that
// is the same.
func RightsDiffer(have, want *image.Rights) string {
	var out []string
	add := func(what string, a, b any) {
		if x, y := fmt.Sprint(a), fmt.Sprint(b); x != y {
			out = append(out, what+" "+x+", was "+y)
		}
	}
	caps := func(r *image.Rights) string {
		return fmt.Sprintf("%x/%x/%x/%x/%x", r.Effective, r.Permitted, r.Inheritable, r.Ambient, r.Bounding)
	}
	add("user", have.UID, want.UID)
	add("group", have.GID, want.GID)
	add("supplementary groups", have.Groups, want.Groups)
	add("capabilities", caps(have), caps(want))
	add("secure bits", have.Secure, want.Secure)
	add("no_new_privs", have.NoNewPrivs, want.NoNewPrivs)
	return strings.Join(out, "; ")
}
