package netnames

import (
	"bytes"
	"crypto/rand"
	"errors"
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/job"
)

func parseHost(text string) (host job.NodeAddresses) {
	for field := range strings.FieldsSeq(text) {
		name, prefix, _ := strings.Cut(field, "=")
		host.Interfaces = append(host.Interfaces, job.Interface{Name: name, Prefix: netip.MustParsePrefix(prefix)})
	}
	return host
}

// Pods 0 and 1 share a host, which has a server. Pod 3 has no docker0.
func TestPodOfSharedAddresses(t *testing.T) {
	shared := parseHost("ib0=10.0.0.1/24 docker0=172.17.0.1/16")
	hosts := []job.NodeAddresses{shared, shared, parseHost("ib0=10.0.0.2/24 docker0=172.17.0.1/16"), parseHost("ib0=10.0.0.3/24")}
	var book []job.PodAddress
	for i := range byte(4) {
		book = append(book, job.PodAddress{Pod: job.PodIndex(i), IP: netip.AddrFrom4([4]byte{192, 0, 2, i})})
	}
	for _, c := range []struct {
		pod      int
		to, want string
	}{
		{1, "10.0.0.1", "192.0.2.1"},
		{2, "10.0.0.1", "192.0.2.0"},
		{2, "172.17.0.1", "192.0.2.2"},
		{3, "172.17.0.1", "172.17.0.1"},
		{0, "10.0.0.2", "192.0.2.2"},
		{0, "10.0.0.9", "10.0.0.9"},
	} {
		table := NewTable(book[c.pod], book, hosts)
		if got := table.PodOf(netip.MustParseAddr(c.to)); got.String() != c.want {
			t.Errorf("%+v: %v", c, got)
		}
	}
}

func TestShowOnAnotherHost(t *testing.T) {
	table := Table{Self: netip.MustParseAddr("10.0.0.1"), Own: parseHost("eno1=10.0.0.1/24 ib0=10.1.0.1/24 ib1=10.2.0.1/24").Interfaces}
	present := parseHost("ens2=10.0.0.5/24 ibp3=10.1.0.5/24 ib1=10.7.0.5/24 docker0=172.17.0.1/16")
	got := fmt.Sprint(table.Show(netip.MustParseAddr("10.0.0.5"), present.Interfaces))
	if got != "[{ens2 10.0.0.5 10.0.0.1} {ibp3 10.1.0.5 10.1.0.1} {ib1 10.7.0.5 10.2.0.1}]" {
		t.Error(got)
	}
}

// A name that another program has gets a substitute. Only the names of open sockets stay claimed.
func TestAbstract(t *testing.T) {
	bind := func(a *Abstract, name []byte, want error) (fd int) {
		t.Helper()
		fd, _ = unix.Socket(unix.AF_UNIX, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
		if err := a.Bind(nil, fd, name); !errors.Is(err, want) {
			t.Fatalf("%q: %v, want %v", name, err, want)
		}
		return fd
	}
	newName := func() []byte { return []byte("\x00" + rand.Text()) }
	pod, twin, taken, open, closed := NewAbstract(), NewAbstract(), newName(), newName(), newName()
	for _, fd := range []int{bind(nil, taken, nil), bind(pod, taken, nil), bind(pod, taken, unix.EADDRINUSE), bind(pod, open, nil)} {
		t.Cleanup(func() { _ = unix.Close(fd) })
	}
	_ = unix.Close(bind(pod, closed, nil))
	for range pruneLeast {
		_ = unix.Close(bind(pod, newName(), nil))
	}
	if !bytes.Equal(twin.Actual(taken), taken) || bytes.Equal(twin.Actual(open), open) || !bytes.Equal(twin.Actual(closed), closed) {
		t.Errorf("the twin reaches %q, %q and %q", twin.Actual(taken), twin.Actual(open), twin.Actual(closed))
	}
	if actual := pod.Actual(taken); bytes.Equal(actual, taken) || !bytes.Equal(pod.Virtual(actual), taken) {
		t.Errorf("%q leads to %q", taken, actual)
	}
}
