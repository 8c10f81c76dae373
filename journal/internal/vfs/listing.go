package vfs

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"maps"
	"slices"

	"golang.org/x/sys/unix"
)

// Listing has the inode numbers in a directory, by name.
type Listing map[string]uint64

// longestListing bounds the entries of a Listing, as a call of the job waits while they are read.
const longestListing = 500

// ReadListing reads the directory name in dir. It returns nil if that is too long, or cannot be read.
func ReadListing(dir int, name string) Listing {
	const lengthAt, nameAt = 16, 19 // in struct linux_dirent64, which begins with the inode number
	fd, err := unix.Open(PathIn(dir, name), unix.O_RDONLY|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil
	}
	defer func() { _ = unix.Close(fd) }() // read only
	entries, buf := Listing{}, make([]byte, 8<<10)
	for len(entries) <= longestListing {
		n, err := unix.Getdents(fd, buf)
		if err != nil {
			return nil
		}
		if n == 0 {
			return entries
		}
		for rest := buf[:n]; len(rest) > 0; rest = rest[binary.NativeEndian.Uint16(rest[lengthAt:]):] {
			entry, _, _ := bytes.Cut(rest[nameAt:], []byte{0})
			entries[string(entry)] = binary.NativeEndian.Uint64(rest)
		}
		delete(entries, ".")
		delete(entries, "..")
	}
	return nil
}

// Sum returns a checksum of the entries; "" for nil.
func (l Listing) Sum() string {
	if l == nil {
		return ""
	}
	var text []byte
	for _, name := range slices.Sorted(maps.Keys(l)) {
		text = fmt.Appendf(text, "%s/%d/", name, l[name])
	}
	return Digest(string(text))
}
