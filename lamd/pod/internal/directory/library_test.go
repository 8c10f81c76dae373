package directory

import (
	"bufio"
	"context"
	"crypto/rand"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/lampause/lampause/mpi/companion"
	"github.com/lampause/lampause/test/software"
	"github.com/lampause/lampause/test/tier"
)

// build makes targets of fabric/Makefile beside the test's program, where package companion finds them.
func build(t *testing.T, name string) string {
	t.Helper()
	if exec.CommandContext(t.Context(), "cc", "-E", "-include", "rdma/fabric.h", "-include", "infiniband/verbs.h", "-").Run() != nil {
		t.Skip("needs cc and the headers of libfabric and libibverbs: ./run deps cluster")
	}
	self, _ := os.Executable()
	program := filepath.Join(filepath.Dir(self), name)
	if out, err := exec.CommandContext(t.Context(), "make", "-s", "-C", "../../../../fabric", "OUT="+filepath.Dir(self), program).CombinedOutput(); err != nil {
		t.Fatalf("make %s: %v\n%s", name, err, out)
	}
	return program
}

// readSettings returns the lines up to the one that ends the answer to "open".
func (c *client) readSettings() (lines []string) {
	for {
		line := <-c.lines
		if lines = append(lines, line); !strings.HasPrefix(line, "env ") {
			return lines
		}
	}
}

// The first two pods check a provider once for all, and a failure is explained once.
func TestVerdicts(t *testing.T) {
	tier.Cluster(t)
	build(t, companion.FabricCheck)
	t.Setenv("SLINGSHOT_VNIS", "1234")
	p := newPods(t, 3)
	settings := p.connect(2, "env LAM_FABRIC_PROVIDER=tcp", "open ").readSettings()
	for _, want := range []string{`^env LAM_FABRIC_LOAD=/.*/libfabric.so.1$`, `^env LAM_FABRIC_CHECKED=tcp`, `^env SLINGSHOT_VNIS=1234$`, `^env SLINGSHOT_SVC_IDS$`, `^ready \w+$`} {
		if !slices.ContainsFunc(settings, regexp.MustCompile(want).MatchString) {
			t.Errorf("want %s in %q", want, settings)
		}
	}
	asked := p.questions.Load()
	if other := p.connect(0, "env LAM_FABRIC_PROVIDER=tcp", "open ").readSettings(); other[len(other)-1] == settings[len(settings)-1] || p.questions.Load() != asked {
		t.Errorf("want another stamp for another pod, and no second check: %q", other)
	}
	faulty := "env LAM_FABRIC_LIBRARY=" + build(t, "libfaulty-fi.so")
	for _, c := range [][]string{
		{"n1: /.*libfabric.* has no provider .* for FI_PROVIDER=cxi", "env LAM_FABRIC_PROVIDER=cxi"},
		{"between nodes for FI_PROVIDER=shm", "env LAM_FABRIC_PROVIDER=shm"},
		{"cannot be loaded .*/absent.so", "env LAM_FABRIC_LIBRARY=/absent.so"},
		{"with tcp.*: the data arrives changed", faulty, "env FI_FAULT=changes", "env LD_LIBRARY_PATH=/1"},
		{"leaves /dev/full, which cannot be checkpointed", faulty, "env FI_FAULT=keeps", "env LD_LIBRARY_PATH=/2"},
		{"leaves more descriptors", faulty, "env FI_FAULT=leaks", "env LD_LIBRARY_PATH=/3"},
		{"fi_fabric of the provider tcp.* fails: Device or resource busy", faulty, "env FI_FAULT=once", "env LD_LIBRARY_PATH=/4"},
		{"signal: aborted", faulty, "env FI_FAULT=aborts", "env LD_LIBRARY_PATH=/5"},
	} {
		for pod := range p.all {
			if got := p.connect(pod, append(c[1:], "open ")...).readSettings(); !slices.Equal(got, []string{"off"}) {
				t.Fatalf("%q: %q", c, got)
			}
		}
		if warning := <-p.warnings; !regexp.MustCompile(`falls back to sockets.*`+c[0]).MatchString(warning) || len(p.warnings) > 0 {
			t.Errorf("%q: %d more warnings after: %s", c, len(p.warnings), warning)
		}
	}
}

// listen serves the socket of the first pod as package fabric does.
func (p *pods) listen(name string) {
	l, err := new(net.ListenConfig).Listen(p.t.Context(), "unix", name)
	if err != nil {
		p.t.Fatal(err)
	}
	context.AfterFunc(p.t.Context(), func() { l.Close() })
	serve := func(conn net.Conn) {
		defer conn.Close()
		in := bufio.NewReader(conn)
		switch line, _ := in.ReadString('\n'); line {
		case "directory\n":
			p.all[0].Serve(p.t.Context(), struct {
				io.Reader
				io.WriteCloser
			}{in, conn})
		case "incarnation\n":
			_, _ = io.WriteString(conn, "0\n")
		default:
			p.warnings <- line
		}
	}
	p.running.Go(func() {
		for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
			p.running.Go(func() { serve(conn) })
		}
	})
}

// TestLibrary runs fabric/test/provider.c, with its threads and checkpoints, over the providers of real versions of libfabric.
func TestLibrary(t *testing.T) {
	tier.Cluster(t)
	build(t, companion.FabricCheck)
	program := build(t, "provider-address")
	for name, library := range map[string]func(*testing.T) string{
		"system": func(*testing.T) string { return "" },
		"2.x":    func(t *testing.T) string { return software.MPICH5(t).Lib() + "/libfabric.so.1" },
	} {
		for _, provider := range []string{"tcp", "shm"} {
			t.Run(name+"/"+provider, func(t *testing.T) {
				p, socket := newPods(t, 1), "@"+rand.Text()
				p.listen(socket)
				ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
				defer cancel()
				// Older sanitizers fail with random addresses. libfabric leaks a little when it is unloaded.
				out, err := exec.CommandContext(ctx, "setarch", "-R", "env", "ASAN_OPTIONS=detect_leaks=0", "LAM_FABRIC=ofi", "LAM_FABRIC_SHM=0", "LAM_FABRIC_STATS=1",
					"LAM_FABRIC_POD="+socket, "LAMPAUSE="+socket, "LAM_FABRIC_ADDRESS=127.0.0.1", "LAM_FABRIC_PROVIDER="+provider, "LAM_FABRIC_LIBRARY="+library(t), program).CombinedOutput()
				if err != nil || len(p.warnings) > 0 || !regexp.MustCompile(`socket_bytes=0 .* ofi_bytes=\d{7}`).Match(out) || regexp.MustCompile(`socket_bytes=[1-9]`).Match(out) {
					t.Errorf("%v, %d warnings\n%s", err, len(p.warnings), out)
				}
			})
		}
	}
}
