// Package compat has the tests that compare this tree with the releases:
// commands and flags, HTTP routes, JSON fields, and the names in include/.
//
// What a release offers is read from its source, so there is no snapshot to update. Nothing of the
// latest release may be lost. What the first one has lost is in testdata/incompatible.txt.
//
// The protocol between daemon and pod is no promise to users. It is compared with the record of its version.
package compat
