// Package mpich finds the compiler and the launcher of MPICH, also on machines
// where mpicc, mpiexec and mpirun belong to another MPI, as Debian's alternatives
// give them to Open MPI when both are installed.
package mpich

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os/exec"
	"time"
)

// Install installs MPICH and what its compiler needs on Debian and Ubuntu.
const Install = "apt-get install -y --no-install-recommends gcc libc6-dev mpich libmpich-dev"

// ErrMissing says that a program of MPICH is not in PATH. The text that it is
// wrapped in names the program.
var ErrMissing = errors.New("MPICH is missing")

// askLimit bounds the question for a version.
const askLimit = 10 * time.Second

// Compiler returns the path of MPICH's mpicc.
//
// Expected errors: ErrMissing.
func Compiler(ctx context.Context) (string, error) {
	return find(ctx, "mpicc.mpich", "mpicc", "-v", "MPICH version")
}

// Launcher returns the path of MPICH's mpiexec.
//
// Expected errors: ErrMissing.
func Launcher(ctx context.Context) (string, error) {
	return find(ctx, "mpiexec.hydra", "mpiexec", "-version", "HYDRA build details")
}

// find returns the program of a name that only MPICH uses, else the one of the
// common name if it says that it is MPICH's.
func find(ctx context.Context, own, common, question, answer string) (string, error) {
	if path, err := exec.LookPath(own); err == nil {
		return path, nil
	}
	path, err := exec.LookPath(common)
	if err != nil {
		return "", fmt.Errorf("%w: neither %s nor %s is in PATH", ErrMissing, own, common)
	}
	ctx, cancel := context.WithTimeout(ctx, askLimit)
	defer cancel()
	cmd := exec.CommandContext(ctx, path, question)
	cmd.WaitDelay = time.Second
	// Another MPI may exit with an error here: only the output counts.
	if said, _ := cmd.CombinedOutput(); !bytes.Contains(said, []byte(answer)) {
		return "", fmt.Errorf("%w: %s does not say that it is MPICH's, and %s is not in PATH", ErrMissing, path, own)
	}
	return path, nil
}
