package image

// Placement says on which NUMA nodes a process or an object was. It affects only speed, and a restore ignores
// what it cannot follow. Machines with one node record no nodes.
type Placement struct {
	// Pages are runs, separated by blanks, each of which lasts until the next. "512:0,1" begins 512 pages after the
	// start of the one before, and page number n in it is on the node at position n modulo 2 of the list.
	Pages    string         `json:"pages,omitempty"`
	Threads  []ThreadNodes  `json:"threads,omitempty"` // in the order of Process.Threads
	Policies []MemoryPolicy `json:"policies,omitempty"`

	// SharedZeros says that the runs of zeroes include pages that were only read, and took no memory.
	SharedZeros bool `json:"shared_zeros,omitempty"`
}

// ThreadNodes are the NUMA nodes of a thread's processors.
type ThreadNodes struct {
	Allowed []int `json:"allowed"` // by its affinity, ascending
	Last    int   `json:"last"`    // where it ran
}

// MemoryPolicy is what mbind(2) has set for a range.
type MemoryPolicy struct {
	Range
	Policy []uint64 `json:"policy"` // as Thread.MemPolicy
}
