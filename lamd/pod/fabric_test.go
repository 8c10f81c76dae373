package pod

import (
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/lampause/lampause/internal/check/tier"
	"github.com/lampause/lampause/internal/host/companion"
	"github.com/lampause/lampause/internal/podapi"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/pod/record"
)

// Ranks keep their provider over an upgrade, and it hears of every recovery, as do the program's own callbacks.
func TestFabricOutlivesAnUpgrade(t *testing.T) {
	tier.Cluster(t)
	inCluster(t, func(t *testing.T) {
		h := newHarness(t, 2, 1, compile(t, "part"), "1000000", "20000", "20", "2000")
		h.spec.Fabric, h.asks, h.starter.Exe = job.FabricSocket, true, filepath.Join(h.dir, "lamd")
		run := func(name string, args ...string) {
			if out, err := exec.CommandContext(t.Context(), name, args...).CombinedOutput(); err != nil {
				t.Fatalf("%v: %s", err, out)
			}
		}
		install := func(version string) {
			dir := filepath.Dir(os.Args[0])
			run("gcc", "-shared", "-fPIC", "-pthread", "-fvisibility=hidden", "-DVERSION="+version, "-I", dir+"/include",
				"-o", filepath.Join(h.dir, companion.FabricLibrary), dir+"/testdata/provider.c")
		}
		run("cp", os.Args[0], h.starter.Exe)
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
