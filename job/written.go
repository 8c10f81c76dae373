package job

import (
	"net/netip"
	"time"
)

// Written describes the durable image of a pod at an epoch: a directory
// of files, to be copied to other nodes as they are. A holder of an earlier
// epoch may have some of them already.
type Written struct {
	Dir    string          `json:"dir"`
	Files  map[string]File `json:"files"`  // by name
	Digest string          `json:"digest"` // SHA-256 over the sorted list of all files
	Ranks  []Rank          `json:"ranks"`

	// Unlisted is the size of the files that Files leaves out; the manifest lists them (image.Brief).
	Unlisted int64 `json:"unlisted,omitempty"`

	// NewBytes is how much of the files was written for this epoch; the others
	// are shared with earlier ones.
	NewBytes int64 `json:"new_bytes,omitempty"`

	Outside []Outside `json:"outside,omitempty"` // connections that a return to this epoch resets
	Stay    Stay      `json:"stay,omitzero"`     // files that it leaves as they are
}

// ReadingMax is how long a slow disk may take for an image of so many bytes, in whole seconds.
func ReadingMax(bytes int64) time.Duration { return time.Duration(bytes/(20<<20)) * time.Second }

// Outside is a connection of a rank to an address that is none of its job.
type Outside struct {
	Rank Rank           `json:"rank"`
	To   netip.AddrPort `json:"to"`
}

// File is the size and the digest (hex) of one image file. A page file of format version 4 or later has
// its BLAKE3, and no SHA256; an older one has the SHA-256 of the SHA-256s of its pieces of 4 MB. A
// manifest has its plain SHA-256.
type File struct {
	Size   int64  `json:"size"`
	SHA256 string `json:"sha256"`
	BLAKE3 string `json:"blake3,omitempty"`
}
