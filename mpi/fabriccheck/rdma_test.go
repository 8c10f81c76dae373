package fabriccheck

import (
	"os"
	"path/filepath"
	"slices"
	"testing"
)

func TestRDMA(t *testing.T) {
	dir := t.TempDir()
	for name, text := range map[string]string{
		"infiniband/mlx5_0/ports/1/state": "4: ACTIVE\n", "infiniband/mlx5_0/ports/1/link_layer": "InfiniBand\n", "infiniband/mlx5_0/ports/1/rate": "100 Gb/sec (4X EDR)\n",
		"infiniband/mlx5_1/ports/1/state": "1: DOWN\n", "infiniband/mlx5_1/ports/1/link_layer": "InfiniBand\n",
		"infiniband/mlx5_2/ports/1/state": "4: ACTIVE\n", "infiniband/mlx5_2/ports/1/link_layer": "Ethernet\n",
		"infiniband/hfi1_0/ports/1/state": "4: ACTIVE\n", "infiniband/hfi1_0/ports/1/link_layer": "InfiniBand\n", "infiniband/hfi1_0/device/uevent": "",
		"infiniband/irdma0/ports/1/state": "4: ACTIVE\n", "infiniband/irdma0/ports/1/link_layer": "Ethernet\n", "infiniband/irdma0/node_type": "4: RNIC\n",
		"infiniband/rdmap0s6/ports/1/state": "4: ACTIVE\n", "infiniband/rdmap0s6/ports/1/link_layer": "Unknown\n", "infiniband/rdmap0s6/device/uevent": "",
		"cxi/cxi0/uevent": "",
	} {
		file := filepath.Join(dir, name)
		if err := os.MkdirAll(filepath.Dir(file), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	for adapter, driver := range map[string]string{"hfi1_0": "hfi1", "rdmap0s6": "efa"} {
		if err := os.Symlink("../../../bus/pci/drivers/"+driver, filepath.Join(dir, "infiniband", adapter, "device/driver")); err != nil {
			t.Fatal(err)
		}
	}
	want := []string{"Omni-Path hfi1_0", "iWARP irdma0", "InfiniBand mlx5_0, 100 Gb/sec (4X EDR)", "RDMA over Ethernet mlx5_2", "EFA rdmap0s6", "Slingshot cxi0"}
	if got := rdma(dir); !slices.Equal(got, want) {
		t.Errorf("%q, want %q", got, want)
	}
	if got := rdma(t.TempDir()); got != nil {
		t.Errorf("%q of nothing", got)
	}
}
