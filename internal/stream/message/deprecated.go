package message

import "github.com/lampause/lampause/internal/kernel/fdstore"

// Keep is KeepFile for a descriptor.
//
// Deprecated: Use KeepFile.
func (x *UDP) Keep(desc, fd int) { x.KeepFile(desc, fdstore.Lent(fd)) }

// FD returns the descriptor of a description; -1 for none.
//
// Deprecated: Use File.
func (x *UDP) FD(desc int) int { return x.File(desc).FD() }
