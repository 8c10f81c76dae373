package doctor

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"runtime"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
)

// CheckJobNetwork names the check that says which network a job on several nodes gets.
const CheckJobNetwork = "network of jobs"

// jobNetwork is that check, as far as one machine can tell.
func jobNetwork() Result {
	if reason, remedy := CheckHostNetwork(); reason != "" {
		return Result{Check: CheckJobNetwork, Status: Warn, Detail: "tap, the slower switch: " + reason, Cure: remedy}
	}
	return Result{Check: CheckJobNetwork, Status: OK, Detail: "host, unless a firewall is in the way; -H tests that"}
}

// CheckHostNetwork returns why a job that this process starts could not use the host's own network, or "".
func CheckHostNetwork() (reason, remedy string) {
	switch err := tryInterception(); {
	case errors.Is(err, unix.EBUSY):
		return "another program has the seccomp listener", "start lampause outside of that program's sandbox or container"
	case err != nil:
		return fmt.Sprintf("no calls can be intercepted: %v", err), "have seccomp filters allowed"
	}
	if err := trySocketLookup(); err != nil {
		return fmt.Sprintf("sockets cannot be looked up: %v", err), "have root run modprobe tcp_diag"
	}
	return "", ""
}

// tryInterception installs a listener if this process has inherited filters: only one of them can have one.
func tryInterception() error {
	if kernel.InterceptsByPtrace() {
		return nil
	}
	if mode, err := unix.PrctlRetInt(unix.PR_GET_SECCOMP, 0, 0, 0, 0); err == nil && mode == 0 || kernel.CanListen() != nil {
		return kernel.CanListen()
	}
	result := make(chan error)
	go func() {
		runtime.LockOSThread()                               // the thread ends with the goroutine, and its filter with it
		_ = unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) // else the filter is refused
		listener, err := kernel.Announce([]unix.SockFilter{{Code: unix.BPF_RET, K: unix.SECCOMP_RET_ALLOW}})
		if err == nil {
			err = unix.Close(listener.FD())
		}
		result <- err
	}()
	return <-result
}

// trySocketLookup looks for a socket that exists, as a kernel without tcp_diag answers ENOENT, too.
func trySocketLookup() error {
	var lc net.ListenConfig
	lc.SetMultipathTCP(false)
	l, err := lc.Listen(context.Background(), "tcp4", "127.0.0.1:0")
	if err != nil {
		return err
	}
	loopback, port := [16]byte{127, 0, 0, 1}, netip.MustParseAddrPort(l.Addr().String()).Port()
	_, err = kernel.New(nil).TCPLookup(-1, kernel.TCPTuple{Family: unix.AF_INET, Local: loopback, Remote: loopback, LocalPort: port})
	return errors.Join(err, l.Close())
}
