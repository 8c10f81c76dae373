// Package cpython is a differential test: CPython's tests of the operating system's interface have the same results
// under lam batch, with checkpoints, as without it. It needs Debian's libpython3.11-testsuite.
package cpython
