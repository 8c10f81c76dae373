// Package e2e tests the whole: real binaries, a local cluster of real daemons
// in namespaces, unmodified MPICH programs, nodes that lose their power. It
// holds tests only. Most tests run as the user who runs the tests and, when that
// is root, once more as an ordinary user; those that show nothing of privilege
// run once, as an ordinary user if possible. Tests that mostly wait run in
// parallel, each with a cluster of its own.
//
// LAM_TEST_LONG=1 adds long runs of applications. TestChaos
// plays a few fixed rounds of the chaos run; ./run chaos has it play others.
package e2e
