package pod

import (
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/pod/record"
	"github.com/lampause/lampause/mpi/companion"
	"github.com/lampause/lampause/test/tier"
)

// Ranks keep their provider over an upgrade, and it hears of every recovery, as do the program's own callbacks.
func TestFabricOutlivesAnUpgrade(t *testing.T) {
	tier.Cluster(t)
	inCluster(t, func(t *testing.T) {
		h := newHarness(t, 2, 1, compile(t, "part"), "1000000", "20000", "20", "2000")
		h.asks = true
		install := func(version string) {
			dir := filepath.Dir(os.Args[0])
			h.installFabric("-pthread", "-fvisibility=hidden", "-DVERSION="+version, "-I", dir+"/include", dir+"/testdata/provider.c")
		}
		install("1")
		h.startAll()
		h.pods[0].waitOutput(0, "step 40 ")
		h.pods[0].wantEvent(record.Warning)
		h.checkpoint(1)
		install("2")
		h.lose(1)
		h.recover(0, 1)
		h.pods[0].waitOutput(0, "provider 1: event 3, incarnation 2")
		h.pods[1].waitOutput(1, "provider 1: event 4, incarnation 2")
		h.lose(0)
		h.recover(0, 0)
		h.pods[1].waitOutput(1, "provider 1: event 3, incarnation 3")
		if err := h.pods[1].call(t.Context(), http.MethodPost, podapi.PathOutline, podapi.Survey{Header: h.header}, nil); err != nil {
			t.Fatal(err)
		}
		h.pods[1].waitOutput(1, "provider 1: event 2, incarnation 3") // its wires were closed for the scan
		if said := h.pods[1].output(1, 2); !strings.Contains(said, "rollback\nbefore\n") {
			t.Errorf("the program's callback heard %q", said)
		}
	})
}

// Every command of a script maps the library, which only the pod has. One may end before its image is written.
func TestFabricInACommandThatEnds(t *testing.T) {
	tier.Cluster(t)
	inCluster(t, func(t *testing.T) {
		gate := filepath.Join(t.TempDir(), "gate")
		h := newHarness(t, 1, 1, "/bin/sh", "-c", `(echo waits; until [ -e "$0" ]; do :; done); echo ended; exec sleep 1000`, gate)
		h.installFabric("-xc", os.DevNull)
		h.startAll()
		h.pods[0].waitOutput(0, "waits")
		h.header.Attempt++
		for _, op := range []podapi.Op{podapi.OpFreeze, podapi.OpCaptureSend, podapi.OpCaptureRecv, podapi.OpResume, podapi.OpWrite} {
			if op == podapi.OpWrite {
				h.command("touch", gate)
				h.pods[0].waitOutput(0, "ended")
			}
			if _, err := h.each(h.all(), func(*testPod) podapi.PhaseRequest { return podapi.PhaseRequest{Op: op, Epoch: 1} }); err != nil {
				t.Fatal(err)
			}
		}
	})
}

// installFabric gives the job a library that gcc builds from args, beside a copy of the supervisor.
func (h *harness) installFabric(args ...string) {
	if h.spec.Fabric == "" {
		h.spec.Fabric, h.starter.Exe = job.FabricSocket, filepath.Join(h.dir, "lamd")
		h.command("cp", os.Args[0], h.starter.Exe)
	}
	h.command("gcc", append(args, "-shared", "-fPIC", "-o", filepath.Join(h.dir, companion.FabricLibrary))...)
}

func (h *harness) command(name string, args ...string) {
	if out, err := exec.CommandContext(h.t.Context(), name, args...).CombinedOutput(); err != nil {
		h.t.Fatalf("%s: %v: %s", name, err, out)
	}
}
