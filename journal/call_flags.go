package journal

import "golang.org/x/sys/unix"

// exclusive reports whether an open with these flags fails when there is a file.
func exclusive(flags int) bool {
	const both = unix.O_CREAT | unix.O_EXCL
	return flags&both == both
}
