package podconn_test

import (
	"context"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/api/trust"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/lamdtest"
	"github.com/lampause/lampause/lamd/peer/podconn"
	"github.com/lampause/lampause/test/formattest"
)

// testPod is a pod with a daemon of its own, on the loopback.
type testPod struct {
	*podconn.Peers
	self     job.PodAddress
	daemon   netip.AddrPort
	programs chan podconn.Program
}

func startPods(t *testing.T, authorities ...*trust.Authority) (pods []*testPod) {
	free, err := new(net.ListenConfig).Listen(t.Context(), "tcp4", ":0")
	formattest.Must(t, err, free.Close())
	var book []job.PodAddress
	for i := range byte(len(authorities)) {
		book = append(book, job.PodAddress{
			Pod: job.PodIndex(i), MAC: string('a' + rune(i)), IP: netip.AddrFrom4([4]byte{192, 0, 2, i}), Host: netip.AddrFrom4([4]byte{127, 0, 0, i + 1}),
		})
	}
	var running sync.WaitGroup
	t.Cleanup(running.Wait)
	for i, self := range book {
		dir := lamdtest.Dir(t)
		identity, err := authorities[i].Admit(job.NodeID("n"+self.MAC), self.Host)
		x := &podconn.Exchange{Addr: self.Host, Port: free.Addr().(*net.TCPAddr).Port, Identity: identity, Dir: dir, Pods: dir}
		podDir := filepath.Join(dir, job.PodID{Job: 7, Pod: self.Pod}.String())
		formattest.Must(t, err, os.Mkdir(podDir, 0o700))
		p := &testPod{self: self, daemon: netip.AddrPortFrom(self.Host, uint16(x.Port)), programs: make(chan podconn.Program, 1)}
		p.Peers, err = podconn.NewPeers(podconn.Config{Job: 7, Pod: podDir, Lamd: dir}, self, book, podconn.Handlers{Program: func(program podconn.Program, fd int) error {
			p.programs <- program
			return unix.Close(fd)
		}})
		formattest.Must(t, err)
		running.Go(func() { _ = x.Run(t.Context()) })
		running.Go(func() { _ = p.Run(t.Context()) })
		lamdtest.Eventually(t, "the daemon listens", func() bool {
			c, err := new(net.Dialer).DialContext(t.Context(), "tcp", p.daemon.String())
			return err == nil && c.Close() == nil
		})
		pods = append(pods, p)
	}
	return pods
}

func found(t *testing.T) *trust.Authority {
	a, err := trust.Found()
	formattest.Must(t, err)
	return a
}

// join reports whether a byte passes from a to b over a new connection.
func join(t *testing.T, a, b *testPod) bool {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	taken := make(chan int, 1)
	go func() {
		fd, _ := b.Join(ctx, a.self.IP, "name")
		taken <- fd
	}()
	made, err := a.Join(ctx, b.self.IP, "name")
	if err != nil {
		return false
	}
	from, to, got := os.NewFile(uintptr(made), "made"), os.NewFile(uintptr(<-taken), "taken"), make([]byte, 1)
	_, err = from.WriteString("x")
	formattest.Must(t, err)
	_, err = to.Read(got)
	formattest.Must(t, err, from.Close(), to.Close())
	return string(got) == "x"
}

func TestOnlyBuildsOfTheBookJoin(t *testing.T) {
	ours := found(t)
	pods := startPods(t, ours, ours, found(t))
	if !join(t, pods[0], pods[1]) {
		t.Error("two pods of one cluster have no connection")
	}
	if join(t, pods[0], pods[2]) {
		t.Error("a node of another cluster is reached")
	}
	rebuilt := pods[0].self
	rebuilt.MAC = "new"
	pods[1].Tell([]job.PodAddress{rebuilt, pods[1].self})
	if join(t, pods[0], pods[1]) {
		t.Error("a pod that was replaced is admitted")
	}
}

// Without a certificate, a connection is that of a program, or is closed.
func TestProgramsAreHandedOff(t *testing.T) {
	ours := found(t)
	pods := startPods(t, ours, ours)
	want := podconn.Program{From: netip.MustParseAddrPort("192.0.2.0:4000"), To: netip.MustParseAddrPort("192.0.2.1:5000"), Secret: "s"}
	stale := pods[1].self
	stale.MAC = "old"
	for header, handed := range map[string]bool{
		string(pods[0].MakeHeader(pods[1].self, want)):                          true,
		string(pods[0].MakeHeader(stale, want)):                                 false,
		"\x00" + `{"job":7,"from":"a","to":"b","taker":1,"name":"call"}` + "\n": false,
	} {
		c, err := new(net.Dialer).DialContext(t.Context(), "tcp", pods[1].daemon.String())
		formattest.Must(t, err)
		_, err = c.Write([]byte(header))
		formattest.Must(t, err)
		_, _ = c.Read(make([]byte, 1)) // until all have closed it
		formattest.Must(t, c.Close())
		if (len(pods[1].programs) > 0) != handed || handed && <-pods[1].programs != want {
			t.Errorf("%q is handed off: %v", header, !handed)
		}
	}
}
