package image

// Rights are what a thread may do: its user, groups and capabilities. Ids are as the
// thread sees them, but Groups are as its tracer sees them. Masks have bit n for
// capability n. Source: credentials(7), capabilities(7).
type Rights struct {
	UID         [4]uint32 `json:"uid"` // real, effective, saved, file system
	GID         [4]uint32 `json:"gid"`
	Groups      []uint32  `json:"groups"` // ascending
	Inheritable uint64    `json:"inheritable"`
	Permitted   uint64    `json:"permitted"`
	Effective   uint64    `json:"effective"`
	Bounding    uint64    `json:"bounding"`
	Ambient     uint64    `json:"ambient"`
	Secure      uint32    `json:"securebits"`
	NoNewPrivs  bool      `json:"no_new_privs,omitempty"`
}

// SeccompFilter is a filter of seccomp(2).
type SeccompFilter struct {
	Program []byte `json:"program"`       // struct sock_filter, one after the other
	Log     bool   `json:"log,omitempty"` // SECCOMP_FILTER_FLAG_LOG
}
