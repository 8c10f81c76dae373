package mpirun

import (
	"fmt"
	"slices"
	"strings"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/mpi/mpilib"
)

// servedMPI refuses a program whose MPI library cannot talk to this launcher: each of
// its ranks would be rank 0 of 1, and end with 0. Programs that a script or an
// interpreter starts are checked by the pods.
//
// Expected errors: *apierror.Error with job.ExitUsage.
func servedMPI(path string, env []string) error {
	lib := mpilib.File(path, getenv(env, "LD_LIBRARY_PATH"))
	if lib == "" {
		return nil
	}
	return fail(job.ExitUsage, "program %s: built with %s", path, mpilib.Refusal("Open MPI ("+lib+")"))
}

// settable refuses options that give a variable of job.FixedEnv another value, or give the ranks a transport
// that cannot be checkpointed. Such values are replaced when they are only
// inherited.
//
// Expected errors: *apierror.Error with job.ExitUsage.
func settable(p program, environ []string) error {
	fixed := job.FixedEnv()
	for _, x := range slices.Concat(p.exports, p.own) {
		key, value, assigned := strings.Cut(x, "=")
		if !assigned {
			value, assigned = lookupEnv(environ, key)
		}
		if want, is := fixed[key]; is && assigned && value != want {
			return fail(job.ExitUsage, "%s=%s: the ranks need %s=%s to be checkpointed; leave it out", key, value, key, want)
		}
		if key == job.TransportsKey && assigned {
			if err := job.CheckTransports(value); err != nil {
				return fail(job.ExitUsage, "%s=%s: %w", key, value, err)
			}
		}
	}
	return nil
}

// avoided returns a message about inherited transports that the ranks will not use, "" for none.
func avoided(spec *job.Spec) string {
	value := getenv(spec.Env, job.TransportsKey)
	if used := job.Transports(value); value != "" && value != used {
		return fmt.Sprintf("%s=%s of the environment: %v; the ranks use %s", job.TransportsKey, value, job.CheckTransports(value), used)
	}
	return ""
}
