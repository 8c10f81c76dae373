package hosts

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/internal/api/hostfile"
	"github.com/lampause/lampause/test/faketime"
)

// launched returns a boot of hosts h0, h1, ..., whose launcher is a script, and the outcome of callAll.
func launched(t *testing.T, hosts int, script string) (*boot, error) {
	t.Helper()
	l, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	free := netip.MustParseAddrPort(l.Addr().String())
	l.Close()
	o := Options{Lamd: os.Args[0], LaunchAll: []string{"sh", "-c", script, "launcher"}, Ports: Ports{int(free.Port()) - perCluster + 1, int(free.Port())}}
	for i := range hosts {
		o.Hosts = append(o.Hosts, hostfile.Entry{Host: fmt.Sprint("h", i)})
	}
	b := newBoot(o)
	return b, b.callAll(t.Context(), []netip.Addr{free.Addr()})
}

// TestOneLauncherForAllHosts: the agents let go of the launcher's streams, and end in order.
func TestOneLauncherForAllHosts(t *testing.T) {
	log := filepath.Join(t.TempDir(), "log")
	t.Setenv("LOG", log)
	b, err := launched(t, 40, `echo launched >>"$LOG"; mkfifo "$LOG.out"
for i in $(seq 0 39); do SLURMD_NODENAME=h$i "$@" >&3 2>&3 3>&- & done 3<>"$LOG.out"
wait; echo ended >>"$LOG"`)
	if err != nil {
		b.close()
		t.Fatal(err)
	}
	out, err := os.OpenFile(log+".out", os.O_RDONLY|syscall.O_NONBLOCK, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer out.Close()
	_ = out.SetDeadline(time.Now().Add(time.Minute))
	if said, err := io.ReadAll(out); err != nil || len(said) > 0 {
		t.Errorf("the agents' output does not end: %q, %v", said, err)
	}
	if err := b.each(func(h *host) error { return h.s.ask(t.Context(), doListen, listenOrder{}, nil) }); err != nil {
		t.Error(err)
	}
	b.hold().End([]control.Node{})
	if text, err := os.ReadFile(log); string(text) != "launched\nended\n" {
		t.Errorf("the launcher wrote %q, %v", text, err)
	}
}

func TestMissingAgentsAreNamed(t *testing.T) {
	b, err := launched(t, 2, `SLURMD_NODENAME=h0 LAM_AGENT_TICKET= "$@"; SLURMD_NODENAME=other "$@"`)
	b.close()
	if err == nil || !strings.Contains(err.Error(), "no agent on h0, h1: its launcher has ended with status 70: lamd: LAM_AGENT_TICKET is not set") {
		t.Errorf("got %v", err)
	}
}

func TestBootWaitsWhileHostsAdvance(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		b := newBoot(Options{Hosts: make([]hostfile.Entry, 10*callsAtOnce)})
		ctx, cancel := b.whileAdvancing(context.Background(), time.Minute)
		defer cancel()
		if err := b.each(func(*host) error { time.Sleep(50 * time.Second); return ctx.Err() }); err != nil {
			t.Error(err)
		}
		last := time.Now()
		if <-ctx.Done(); time.Since(last) != time.Minute {
			t.Errorf("gave up %v after the last step", time.Since(last))
		}
	})
}

// TestFewNodesAskTheBatchSystem in each round, and every node in its turn.
func TestFewNodesAskTheBatchSystem(t *testing.T) {
	for _, nodes := range []int{1, 4, 5, 1000} {
		all, asked := make([]rota, nodes), map[int]bool{}
		for i := range all {
			all[i] = rotaOf(i, nodes)
		}
		for round := range (nodes + 3) / 4 {
			before := len(asked)
			for i := range all {
				if all[i].next() {
					asked[i] = true
				}
			}
			if n := len(asked) - before; n < 1 || n > 4 {
				t.Errorf("%d of %d nodes ask in round %d", n, nodes, round)
			}
		}
		if len(asked) != nodes {
			t.Errorf("%d of %d nodes have asked", len(asked), nodes)
		}
	}
}
