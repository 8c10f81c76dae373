package mpirun

import (
	"context"
	"slices"
	"strings"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/mpi/mpilib"
	"github.com/lampause/lampause/mpi/rankenv"
)

// fabricOff is the value of --fabric that overrules a preset.
const fabricOff = "off"

func setFabric(o *options, v string) error {
	err := word(&o.fabric, v, job.FabricOFI, job.FabricRDMA, job.FabricSocket, fabricOff)
	if v == fabricOff {
		o.fabric = ""
	}
	return err
}

// suitsFabric refuses a program whose MPI cannot use --fabric. The pods report those that a script starts.
//
// Expected errors: *apierror.Error with job.ExitUsage.
func (o *options) suitsFabric(path string, env []string) error {
	if o.fabric == "" || o.substitute != "" {
		return nil
	}
	if lib := mpilib.WithoutLibfabric(path, getenv(env, "LD_LIBRARY_PATH")); lib != "" {
		return fail(job.ExitUsage, "program %s: its MPI (%s) does not load libfabric.so.1, which --fabric %s needs; use one that does, "+
			"or --fabric off. A program of MPICH can get another build with --mpi-library DIR", path, lib, o.fabric)
	}
	return nil
}

// withFabricSettings passes on the user's settings of the provider, even under -envnone or -envlist.
func withFabricSettings(p program, environ []string) program {
	settings := slices.DeleteFunc(slices.Clone(environ), func(kv string) bool { return !strings.HasPrefix(kv, "LAM_FABRIC_") })
	p.exports = append(settings, p.exports...)
	return p
}

// checkFabricSettings refuses wrong settings of the provider.
//
// Expected errors: *apierror.Error with job.ExitConfig.
func checkFabricSettings(ctx context.Context, spec *job.Spec) error {
	for _, p := range spec.Programs() {
		env := p.Env
		if spec.Launcher != "" && mpilib.IsLauncher(p.Argv[0]) {
			env = slices.Concat(env, exported(p.Argv[1:]))
		}
		if err := rankenv.CheckFabricSettings(ctx, spec.Fabric, env); err != nil {
			return fail(job.ExitConfig, "%w", err)
		}
	}
	return nil
}

// exported returns the variables that a launcher's options set, as NAME=VALUE.
func exported(args []string) (env []string) {
	for _, o := range mpilib.Options(args) {
		if name, value, ok := o.Variable(); ok {
			env = append(env, name+"="+value)
		}
	}
	return env
}

// keepPreloaded adds the provider where a launcher's options set LD_PRELOAD for the ranks.
func keepPreloaded(args []string) []string { return amend(args, "LD_PRELOAD", rankenv.PreloadFabric) }

// amend changes the values that a launcher's options give a variable of the ranks.
func amend(args []string, variable string, change func(string) string) []string {
	return mpilib.ReplaceOptions(args, func(o mpilib.Option) []string {
		if name, value, ok := o.Variable(); ok && name == variable {
			return o.WithValue(change(value))
		}
		return o.Words
	})
}

// checkScriptFabric refuses a --fabric inside a protected script on several nodes that differs from the script's.
// On one node no message leaves shared memory, so every value is right.
//
// Expected errors: *apierror.Error with job.ExitUsage.
func (p Process) checkScriptFabric(w mpilib.Option) error {
	if w.Name != "fabric" {
		return nil
	}
	var o options
	value := strings.Join(w.Values, "")
	if err := setFabric(&o, value); err != nil {
		return fail(job.ExitUsage, "--fabric: %w", err)
	}
	if getenv(p.Environ, "LAM_HOSTFILE") != "" && o.fabric != rankenv.FabricOf(p.Environ) {
		return fail(job.ExitUsage, "--fabric %s: holds for the whole of a protected script: give --lam-fabric=%[1]s to lam sbatch, lam protect or lam srun", value)
	}
	return nil
}
