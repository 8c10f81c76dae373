// Package guests tests what needs another kernel or CPU than the machine's, in qemu:
// `./run test guests`. A case is a shell script in testdata, which test/e2e/guest.sh runs as
// an ordinary user. The case rdma has several guests, which rdma.sh starts.
package guests
