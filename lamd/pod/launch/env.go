package launch

import (
	"slices"
	"strconv"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/mpi/rankenv"
	"github.com/lampause/lampause/mpi/remote"
)

// pmiFD is the number under which a rank inherits its PMI descriptor.
const pmiFD = 3

// podTmp is $TMPDIR of ranks that have no other: a directory inside the pod's private
// /dev/shm, so that it has the same name wherever the pod is built.
const podTmp = rankenv.PodTemp

// rankEnv returns the environment of a rank: that of its program, minus variables that another
// launcher may have left, plus those that MPICH needs to find its PMI server and those by which
// scripts choose a GPU or a file. The latter are named as by the launchers of MPICH and Open MPI.
// OMPI_UNIVERSE_SIZE is not set, because Open MPI's mpirun would then refuse to run inside a rank.
// local are the ranks of the pod.
func rankEnv(spec *job.Spec, r job.Rank, local []job.Rank, tmp, link string) []string {
	set := map[string]string{"PMI_FD": strconv.Itoa(pmiFD)}
	for _, v := range []struct {
		value int
		names []string
	}{
		{int(r), []string{"PMI_RANK", "OMPI_COMM_WORLD_RANK"}},
		{spec.Ranks, []string{"PMI_SIZE", "OMPI_COMM_WORLD_SIZE"}},
		{slices.Index(local, r), []string{"MPI_LOCALRANKID", "OMPI_COMM_WORLD_LOCAL_RANK"}},
		{len(local), []string{"MPI_LOCALNRANKS", "OMPI_COMM_WORLD_LOCAL_SIZE"}},
	} {
		for _, name := range v.names {
			set[name] = strconv.Itoa(v.value)
		}
	}
	prog, _ := spec.Program(r)
	target := rankenv.Target{Pod: true, Link: link, Fabric: spec.Fabric, MPILibrary: spec.MPILibrary, Set: set, Temp: tmp}
	return rankenv.Make(prog.Env, target)
}

// launcherEnv returns the environment of a keeper, which the job's own launcher and its children
// inherit. It makes the launcher find the hosts of the job and reach them through package remote,
// whatever else is installed on the machine.
func launcherEnv(spec *job.Spec, host, tmp, link string, uncorrected bool) []string {
	set := map[string]string{"LAM_HOSTFILE": remote.Hostfile}
	if len(spec.Hostnames) > 0 {
		set["SLURMD_NODENAME"], set["HOSTNAME"] = host, host
	}
	return rankenv.Make(spec.Env, rankenv.Target{
		Pod: true, Link: link, Fabric: spec.Fabric, MPILibrary: spec.MPILibrary, Uncorrected: uncorrected,
		Launcher: &rankenv.Launcher{
			Bin: remote.Bin, Agent: remote.Agent, Hostfile: remote.Hostfile, Machines: remote.Machines, Unbound: spec.Crowded,
		},
		Set: set, Temp: tmp,
	})
}
