// Package vfs looks files up, identifies them and changes them, in ways that hold on network and parallel file systems.
// It knows nothing of journals.
//
// A [Dir] is an open directory, a [File] what a name leads to, and an [Entry] both. [Disk] makes changes, so that tests
// can fail each one. Most errors are a bare unix.Errno.
package vfs
