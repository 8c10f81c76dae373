package job

import (
	"fmt"
	"slices"
	"strings"
)

// Machine describes the properties of a host that programs come to depend on: a program that chose its code
// path by a CPU feature can continue only on a host with that feature.
type Machine struct {
	Arch     string   `json:"arch"` // "x86_64"
	PageSize int      `json:"page_size"`
	VDSO     bool     `json:"vdso"` // the kernel maps a vdso, whatever its version
	CPU      []string `json:"cpu"`  // features that programs may choose their code by; sorted
	// Sockets are counted for those who place ranks; 0: not known. Programs do without.
	Sockets int `json:"sockets,omitempty"`
	// Kernel names the running kernel: nodes with the same one share its processors, as
	// those of a local cluster do. Empty: not known.
	Kernel string `json:"kernel,omitempty"`
	// Cores is how many processors the node may use; 0: not known.
	Cores int `json:"cores,omitempty"`
	// CPUs lists those processors as in cpuset(7), such as "0-3,8". Empty: not known.
	CPUs string `json:"cpus,omitempty"`
	// RDMA lists links by which programs could talk without TCP, for people. Ranks need FabricOFI or FabricRDMA.
	RDMA []string `json:"rdma,omitempty"`
	TCP  Speed    `json:"tcp,omitzero"` // between the hosts, as lam boot has measured it
	// Limits are those of the daemon, above which ranks can have none. What is left out is
	// unlimited, or not known.
	Limits Limits `json:"limits,omitempty"`
	// PIDMax is kernel.pid_max, see PIDs.Misfit; 0: not known.
	PIDMax int `json:"pid_max,omitempty"`
}

// Crowded reports whether so many nodes on this one machine have to spare its cores.
func (m *Machine) Crowded(nodes int) bool {
	const few, perCore = 16, 10
	return nodes > max(few, perCore*m.Cores)
}

// Lacks says what prevents a program that ran on machine had from continuing on m, "" when nothing does. A
// nil machine is unknown, and never prevents it.
func (m *Machine) Lacks(had *Machine) string {
	switch {
	case m == nil || had == nil:
		return ""
	case m.Arch != had.Arch:
		return fmt.Sprintf("the machine is %s, not %s", m.Arch, had.Arch)
	case m.PageSize != had.PageSize:
		return fmt.Sprintf("pages have %d bytes, not %d", m.PageSize, had.PageSize)
	case m.VDSO && !had.VDSO:
		return "the kernel has a vdso"
	case had.VDSO && !m.VDSO:
		return "the kernel has no vdso"
	case slices.Equal(m.CPU, had.CPU): // nearly always
		return ""
	case slices.Contains(had.CPU, "xsave") && !slices.Contains(had.CPU, "xsavec") &&
		slices.Contains(m.CPU, "avx512f") && !slices.Contains(had.CPU, "avx512f"): // see xsave.CheckLazyBinding
		return "the CPU has AVX-512 registers, for which the program's C library has reserved no room"
	}
	var missing []string
	for _, f := range had.CPU {
		if !slices.Contains(m.CPU, f) {
			missing = append(missing, f)
		}
	}
	if len(missing) == 0 {
		return ""
	}
	return "the CPU lacks " + strings.Join(missing, " ")
}

// Misfit is a node that cannot take over what runs on others.
type Misfit struct {
	Node NodeID   `json:"node"`
	From []NodeID `json:"from"` // whose programs could not go on there; empty when that is not known
	Why  string   `json:"why"`  // such as "the CPU lacks avx2"
}

// String is for people: "n5 cannot take over from n1, n2: the CPU lacks avx2".
func (f Misfit) String() string {
	if len(f.From) == 0 {
		return fmt.Sprintf("%s does not fit: %s", f.Node, f.Why)
	}
	return fmt.Sprintf("%s cannot take over from %s: %s", f.Node, NodeList(f.From), f.Why)
}

// shownNodes is how many nodes NodeList names.
const shownNodes = 4

// NodeList names some nodes of a list, and says how many more there are.
func NodeList(nodes []NodeID) string {
	var names []string
	for _, n := range nodes[:min(len(nodes), shownNodes)] {
		names = append(names, string(n))
	}
	text := strings.Join(names, ", ")
	if more := len(nodes) - shownNodes; more > 0 {
		text += fmt.Sprintf(" and %d more", more)
	}
	return text
}
