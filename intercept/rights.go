package intercept

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"strconv"

	"golang.org/x/sys/unix"
)

// caps is a set of capabilities, bit n for number n. Source: capabilities(7).
type caps uint64

// inherited returns the capabilities of the programs that this thread starts: an execve gives its
// bounding set to root. The one capability that seeds get grants no access to files.
func inherited() (caps, error) {
	out := caps(1 << unix.CAP_CHECKPOINT_RESTORE)
	for c := range 64 {
		if os.Geteuid() != 0 {
			break
		}
		has, err := unix.PrctlRetInt(unix.PR_CAPBSET_READ, uintptr(c), 0, 0, 0)
		if errors.Is(err, unix.EINVAL) { // beyond the last capability
			break
		}
		if err != nil {
			return 0, fmt.Errorf("capabilities: %w", err)
		}
		out |= caps(has) << c //nolint:gosec // 0 or 1
	}
	return out, nil
}

// rights are a worker's capabilities: it uses those of init when needed to inspect a process, and
// never for what it does on the process's behalf.
type rights struct{ init, heirs [2]unix.CapUserData }

func header() *unix.CapUserHeader {
	return &unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}
}

// limit drops the capabilities that heirs lacks.
func (r *rights) limit(heirs caps) error {
	if err := unix.Capget(header(), &r.init[0]); err != nil {
		return fmt.Errorf("capabilities: %w", err)
	}
	r.heirs = r.init
	for i := range r.heirs {
		r.init[i].Effective = r.init[i].Permitted
		r.heirs[i].Effective = r.init[i].Permitted & uint32(heirs>>(32*i)) //nolint:gosec // one half after the other
	}
	return r.set(&r.heirs)
}

func (r *rights) set(to *[2]unix.CapUserData) error {
	if err := unix.Capset(header(), &to[0]); err != nil {
		return fmt.Errorf("capabilities: %w", err)
	}
	return nil
}

// asInit inspects a process, and retries with all of init's rights if the process's owner may not
// inspect it (prctl(2), PR_SET_DUMPABLE).
func (r *rights) asInit(look func() error) error {
	err := look()
	if !errors.Is(err, unix.EPERM) && !errors.Is(err, unix.EACCES) {
		return err
	}
	if err := r.set(&r.init); err != nil {
		return err
	}
	return errors.Join(look(), r.set(&r.heirs))
}

// person is a thread's identity, as far as it decides what the thread may do to files.
type person struct {
	ids   string // lines of users and groups
	caps  caps
	umask int
	// bound says that the thread, or its starter, has no_new_privs. Landlock itself cannot be seen,
	// but requires this flag of a thread without capabilities.
	bound bool
}

// personOf reads /proc/TID/status.
func personOf(status []byte) (p person, err error) {
	for line := range bytes.Lines(status) {
		key, value, _ := bytes.Cut(bytes.TrimSpace(line), []byte(":\t"))
		var n uint64
		switch string(key) {
		case "Umask":
			n, err = strconv.ParseUint(string(value), 8, 16)
			p.umask = int(n) //nolint:gosec // 16 bits
		case "Uid", "Gid", "Groups":
			p.ids += string(value) + "\n"
		case "CapEff":
			n, err = strconv.ParseUint(string(value), 16, 64)
			p.caps = caps(n) | 1<<unix.CAP_CHECKPOINT_RESTORE
		case "NoNewPrivs":
			p.bound = string(value) != "0"
			return p, nil
		}
		if err != nil {
			return p, fmt.Errorf("status: %s: %w", line, err)
		}
	}
	return p, errors.New("status: incomplete")
}
