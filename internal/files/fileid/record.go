package fileid

import (
	"syscall"
)

// Record is what an image holds about the identities of files. All values are the real ones at the epoch, and no
// restore updates them. Paths are bytes, as JSON holds only UTF-8.
type Record struct {
	Table  *Table  `json:"table,omitempty"` // in force at the epoch
	Mounts []Mount `json:"mounts,omitempty"`
	Files  []File  `json:"files,omitempty"`

	Contained bool `json:"contained,omitempty"` // some processes have mounts of their own
}

// FindLinks returns the further names of the symbolic links and FIFOs among the places, each with the first. r may be nil.
func (r *Record) FindLinks() map[string]string {
	if r == nil {
		return nil
	}
	further, first := map[string]string{}, map[ID]string{}
	for _, f := range r.Files {
		switch kind := f.Mode & syscall.S_IFMT; {
		case f.Place == nil || kind != syscall.S_IFLNK && kind != syscall.S_IFIFO:
		case first[f.ID] == "":
			first[f.ID] = string(f.Place)
		default:
			further[string(f.Place)] = first[f.ID]
		}
	}
	return further
}

// Mount is a file system that the processes could reach.
type Mount struct {
	Point []byte `json:"point"`
	Dev   uint64 `json:"dev"`
	ID    uint64 `json:"id"`
}

// File is a scratch file, or one that a process has open, has mapped or works in.
type File struct {
	Status
	Mode uint32 `json:"mode"`

	// One of these leads to the file after a restore.
	Place  []byte `json:"place,omitempty"`  // a path in a temporary directory
	Link   string `json:"link,omitempty"`   // below /proc, such as 12/fd/3
	Mapped []byte `json:"mapped,omitempty"` // a path

	Size      int64 `json:"size,omitempty"`      // of a mapped file
	Stored    bool  `json:"stored,omitempty"`    // a restore may rewrite it from the image
	Auxiliary bool  `json:"auxiliary,omitempty"` // it is lampause's or the MPI's, and no reason to intercept stat(2)
}

// IsData reports whether f is a scratch file of the job's own, or a regular file that it has open.
func (f File) IsData() bool {
	return !f.Auxiliary && (f.Stored || f.Link != "" && f.Mode&syscall.S_IFMT == syscall.S_IFREG)
}
