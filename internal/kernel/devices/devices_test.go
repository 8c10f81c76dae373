package devices

import (
	"os"
	"strings"
	"testing"

	"github.com/lampause/lampause/test/progtest"
)

func TestRefusal(t *testing.T) {
	for path, want := range map[string]string{
		"/dev/nvidia0": "NVIDIA GPU", "/dev/nvidia-uvm": "NVIDIA GPU", "/dev/kfd": "AMD GPU", "/dev/dri/renderD128": "a GPU",
		"/dev/infiniband/uverbs0": "--fabric ofi or rdma", "anon_inode:[infinibandevent]": "RDMA",
		"/dev/infiniband": "", "/dev/null": "", "/home/dev/nvidia0": "", "": "",
	} {
		if got := Refusal(path); !strings.Contains(got, want) || (got == "") != (want == "") {
			t.Errorf("%s: %q", path, got)
		}
	}
}

func TestOnlyAGPUThatStaysOpenIsNamed(t *testing.T) {
	progtest.WithDevices(t, []string{"/dev/kfd"}, func(t *testing.T) {
		var seen sightings
		whose := map[int]string{os.Getpid(): "rank 3"}
		hold := func(looks int) (said string) {
			f, err := os.Open("/dev/kfd")
			if err != nil {
				t.Fatal(err)
			}
			for range looks {
				said += seen.look(whose)
			}
			f.Close()
			return said + seen.look(whose)
		}
		if said := hold(heldLooks-1) + hold(heldLooks-1); said != "" {
			t.Errorf("probes: %q", said)
		}
		if said := hold(heldLooks); !hasGPU() || !strings.HasPrefix(said, "rank 3 (") || !strings.Contains(said, "an AMD GPU, /dev/kfd") {
			t.Errorf("%q", said)
		}
	})
}
