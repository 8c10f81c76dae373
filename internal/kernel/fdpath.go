package kernel

import "strconv"

// FDPath is the link to the file behind a descriptor of ours.
func FDPath(fd int) string { return "/proc/self/fd/" + strconv.Itoa(fd) }
