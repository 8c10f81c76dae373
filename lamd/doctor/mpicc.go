package doctor

import (
	"cmp"
	"context"
	"os"
	"os/exec"
	"strings"
	"time"
)

const checkOwner = "MPI of mpicc"

// Compiler names the C compiler of the loaded MPI.
func Compiler() string { return cmp.Or(os.Getenv("MPICC"), "mpicc") }

// mpiccOwner says for which MPI mpicc builds programs. Without an mpicc it says nothing.
func mpiccOwner(ctx context.Context) []Result {
	path, err := exec.LookPath(Compiler())
	if err != nil {
		return nil
	}
	// Each MPI's compiler fails on the other's version option.
	if v, ok := answer(ctx, path, "--showme:version", "Open MPI"); ok {
		if _, err := exec.LookPath("orterun"); err != nil {
			if _, err := exec.LookPath("prterun"); err != nil {
				return []Result{{Check: checkOwner, Status: Warn, Detail: v + ", whose launcher (orterun or prterun) is not in PATH: its programs cannot be started", Cure: "apt-get install openmpi-bin, or add its bin directory to PATH"}}
			}
		}
		return []Result{{Check: checkOwner, Status: OK, Detail: v}}
	}
	if v, ok := answer(ctx, path, "-v", "MPICH"); ok {
		return []Result{{Check: checkOwner, Status: OK, Detail: v}}
	}
	return []Result{{Check: checkOwner, Status: Warn, Detail: path + " names neither MPICH nor Open MPI", Cure: "programs run when their MPI speaks PMI-1, as MPICH's does"}}
}

// answer asks a compiler for its version, and returns the answer from the name of
// the MPI on; ok is false when that is not in it.
func answer(ctx context.Context, path, question, name string) (version string, ok bool) {
	ctx, cancel := context.WithTimeout(ctx, limit/3)
	defer cancel()
	cmd := exec.CommandContext(ctx, path, question)
	cmd.WaitDelay = time.Second
	said, _ := cmd.CombinedOutput() // it may fail: only its output counts
	i := strings.Index(string(said), name)
	if i < 0 {
		return "", false
	}
	line, _, _ := strings.Cut(string(said)[i:], "\n")
	line, _, _ = strings.Cut(line, " (")
	return line, true
}
