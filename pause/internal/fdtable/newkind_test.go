package fdtable

import (
	"errors"
	"os"
	"strconv"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/process/fdkind"
)

// ttlKind is made up: an unconnected TCP socket whose only state is its time to live, kept in Path.
var ttlKind = fdkind.Kind{
	Name: "ttl", Format: unix.S_IFSOCK,
	MatchSocket: func(_ *fdkind.Inventory, _ *fdkind.Descriptor, s fdkind.Socket) (bool, error) {
		return s.Protocol == unix.IPPROTO_TCP, nil
	},
	Capture: func(_ *fdkind.Inventory, d *fdkind.Description, _ *fdkind.Descriptor) error {
		return d.WithDup(func(fd int) (err error) {
			d.Path, err = getTTL(fd)
			return err
		})
	},
	Reusable: func(*fdkind.Inventory, *image.Description, *fdkind.Descriptor) bool { return true },
	Create:   func(*fdkind.Restorer, *image.Description) (int, error) { return tcpSocket() },
	Reset: func(_ *fdkind.Restorer, d *image.Description, fd int) error {
		ttl, err := strconv.Atoi(d.Path)
		return errors.Join(err, setTTL(fd, ttl))
	},
	Verify: func(c *fdkind.Comparison) {
		var ttl string
		ttl, c.Err = getTTL(c.FD)
		c.Equal("time to live", ttl, c.Want.Path)
	},
}

func tcpSocket() (int, error) {
	return unix.Socket(unix.AF_INET, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
}

func setTTL(fd, ttl int) error { return unix.SetsockoptInt(fd, unix.IPPROTO_IP, unix.IP_TTL, ttl) }

func getTTL(fd int) (string, error) {
	ttl, err := unix.GetsockoptInt(fd, unix.IPPROTO_IP, unix.IP_TTL)
	return strconv.Itoa(ttl), err
}

// An entry in fdkind.All is all that a kind needs to be captured, reused, recreated and verified.
func TestNewKind(t *testing.T) {
	fd, err := tcpSocket()
	must(t, errors.Join(err, setTTL(fd, 17)))
	f := os.NewFile(uintptr(fd), "socket")
	defer f.Close()
	p := frozenWith(t, f)
	if _, err := checkpoint(t, p); err == nil || !strings.Contains(err.Error(), "this kind of socket is not supported") {
		t.Fatalf("before the kind is added: %v", err)
	}

	defer func(all []*fdkind.Kind) { fdkind.All = all }(fdkind.All)
	fdkind.All = append(fdkind.All, &ttlKind)
	e, err := checkpoint(t, p)
	must(t, errors.Join(err, setTTL(fd, 3)))
	for _, open := range []bool{true, false} {
		if !open {
			call(t, p, unix.SYS_CLOSE, 3)
		}
		ours, reused := rollBack(t, e, p)
		now, err := checkpoint(t, p)
		if err != nil || reused[0] != open || now.Descs[0].Kind != "ttl" || now.Descs[0].Path != "17" {
			t.Errorf("open %v: reused %v, %+v, %v", open, reused, now.Descs, err)
		}
		must(t, setTTL(ours.FD(1), 4))
		if left, err := ours.Verify(t.Context()); err != nil || len(left) != 1 || !strings.Contains(left[0].What, "time to live 4, not 17") {
			t.Errorf("after a change: %v, %v", left, err)
		}
	}
}
