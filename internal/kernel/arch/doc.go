// Package arch describes the CPU: registers, system call numbers, structure layouts and small
// pieces of machine code.
//
// All x86 code of lampause is in files named *_amd64.go and *_amd64.s, here and beside the code that it serves.
// A port adds a counterpart to each, with the names that the other files use; internal/kernel/xsave needs
// none. Two limits of the image format remain: its pages have 4096 bytes, and image.Thread.Regs has
// 27 words, so further registers belong in XState.
package arch

// Every port declares this constant. Without one, the compiler's error is the message.
const _ = support_for_this_CPU__lampause_needs_GOARCH_amd64
