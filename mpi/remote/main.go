package remote

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"syscall"

	"github.com/lampause/lampause/internal/kernel/procfs"
)

// Keeper is the subcommand that makes the program a keeper.
const Keeper = "keeper"

// Main is the program of keepers (`lamd keeper [LAUNCHER...]`) and, under the names ssh
// and rsh, that of clients. It returns the exit status.
func Main(ctx context.Context, name string, args []string) int {
	if name == Keeper {
		code, err := Keep(ctx, args)
		if err != nil {
			complain(err)
			return max(code, 1)
		}
		return code
	}
	parent := os.Getppid()
	r, err := ParseArgs(args)
	if os.Getenv("LAM_SCRIPT") == "1" && !Serves(ctx, args, os.Getenv) { // a launcher must not leave its job
		err = becomeOriginal(name, args)
	}
	if err == nil {
		var code int
		if code, err = r.session(ctx); err == nil {
			return code
		}
	}
	// A launcher or a script that leaves its connections behind ends the job, and the
	// pods of the job end one by one.
	if !errors.Is(err, errLost) || os.Getppid() == parent {
		complain(err)
	}
	return notRun
}

// session runs the command with the streams of this process.
func (r Request) session(ctx context.Context) (int, error) {
	inherited, err := procfs.FDs(procfs.Self)
	if err != nil {
		return 0, err
	}
	for _, fd := range inherited { // the caller's descriptors do not reach the command
		syscall.CloseOnExec(fd)
	}
	if r.background {
		_, err := syscall.ForkExec("/proc/self/exe", []string{"ssh", "-n", "--", r.Host, r.Command}, &syscall.ProcAttr{
			Env: os.Environ(), Files: []uintptr{0, 1, 2}, Sys: &syscall.SysProcAttr{Setsid: true},
		})
		return 0, err
	}
	if _, noPod := hosts(); noPod == nil || os.Getenv("LAM_SCRIPT") != "1" {
		return Run(ctx, r, os.Stdin, os.Stdout, os.Stderr)
	}
	near, far := net.Pipe() // a script on one node has no keeper
	go (&keeper{children: newChildren()}).answer(far, func() {})
	return r.runOver(near, os.Stdin, os.Stdout, os.Stderr)
}

// complain prints an error for the user: what programs in the job write is the job's output.
func complain(err error) {
	_, _ = fmt.Fprintf(os.Stderr, "lampause: %v\n", err) // nowhere to report it
}
