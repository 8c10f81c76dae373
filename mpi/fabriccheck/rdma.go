package fabriccheck

import (
	"os"
	"path/filepath"
	"strings"
)

// RDMA lists the links of this machine over which programs could talk without TCP, such as
// "InfiniBand mlx5_0, 100 Gb/sec (4X EDR)". Only those that are connected count.
//
// Source: Documentation/ABI/stable/sysfs-class-infiniband.
func RDMA() []string { return rdma("/sys/class") }

// rdma reads a directory like /sys/class. Devices of Slingshot have a class of their own.
func rdma(classes string) []string {
	var all []string
	ports, _ := filepath.Glob(filepath.Join(classes, "infiniband/*/ports/*")) // the pattern is well-formed
	for _, port := range ports {
		if !strings.HasSuffix(word(port, "state"), "ACTIVE") {
			continue
		}
		adapter := filepath.Dir(filepath.Dir(port))
		name := kindOf(adapter, word(port, "link_layer")) + " " + filepath.Base(adapter)
		if rate := word(port, "rate"); rate != "" {
			name += ", " + rate
		}
		all = append(all, name)
	}
	cxi, _ := filepath.Glob(filepath.Join(classes, "cxi/*"))
	for _, dev := range cxi {
		all = append(all, "Slingshot "+filepath.Base(dev))
	}
	return all
}

// kindOf names a network. Omni-Path and iWARP have the link layers of others, and EFA has none.
func kindOf(adapter, layer string) string {
	driver, _ := os.Readlink(filepath.Join(adapter, "device/driver")) // Soft-RoCE has none
	switch driver = filepath.Base(driver); {
	case driver == "efa":
		return "EFA"
	case driver == "hfi1":
		return "Omni-Path"
	case strings.HasSuffix(word(adapter, "node_type"), "RNIC"):
		return "iWARP"
	case layer == "Ethernet":
		return "RDMA over Ethernet"
	}
	return layer
}

// word returns the line of a small file, "" when there is none.
func word(dir, name string) string {
	raw, err := os.ReadFile(filepath.Join(dir, name))
	if err != nil {
		return ""
	}
	return strings.TrimSpace(string(raw))
}
