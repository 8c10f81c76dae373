package job

// PolledLimit is a limit of memory on one node that a batch system enforces by adding up the job's processes from
// time to time. Unlike a control group, it counts a page that a fork shares twice. The zero value is no limit.
type PolledLimit struct {
	Resident int64 `json:"resident,omitempty"` // bytes; 0 for none
	Virtual  int64 `json:"virtual,omitempty"`  // bytes of address space; 0 for none

	// Proportional says that files and shared memory count once, and not for each process that maps them.
	Proportional bool `json:"proportional,omitempty"`
	// Root is the process that, with its descendants, has what counts.
	Root int `json:"root,omitempty"`
}

// IsSet reports whether there is a limit.
func (l PolledLimit) IsSet() bool { return l.Resident > 0 || l.Virtual > 0 }
