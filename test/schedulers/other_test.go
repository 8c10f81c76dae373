package schedulers

import (
	"testing"

	"github.com/lampause/lampause/test/progtest"
	"github.com/lampause/lampause/test/tier"
)

// TestOtherSystems has only the variables of batch systems on which lam uses one node. Each job has two nodes.
func TestOtherSystems(t *testing.T) {
	tier.Site(t)
	progtest.NeedMPI(t)
	t.Parallel()
	stories := map[string]func(*story){}
	for name, variables := range map[string]string{
		"cobalt":     "COBALT_JOBID=7 COBALT_NODEFILE=$PWD/nodes",
		"oar":        "OAR_JOB_ID=7 OAR_NODEFILE=$PWD/nodes",
		"flux-run":   "FLUX_JOB_ID=f7 FLUX_JOB_NNODES=2",
		"flux-batch": "FLUX_URI=local:///nowhere PATH=$PWD:$PATH",
	} {
		stories[name] = func(s *story) {
			s.script("#!/bin/bash", `eval "$(lam protect)"`, "echo started")
			s.sh(`printf 'n1\nn1\nn1\nn2\nn2\nn2\n' >nodes; printf '#!/bin/sh\necho 2\n' >flux; chmod +x flux`)
			for _, command := range []string{"./job.sh", "lam batch bash -c 'echo started'", "lam batch mpiexec.openmpi echo started"} {
				s.want(command, s.sh(variables+" setsid -w "+command+" 2>err || echo $?"), "78")
				s.wantMessage("this job has 2 nodes, of which only one can be protected")
			}
			s.want("a serial program", s.sh(variables+" setsid -w lam batch echo started 2>err"), "started")
			s.wantMessage("only processes on n1 are protected")
			if name == "oar" {
				s.want("ranks", s.sh(variables+" setsid -w lam batch --lam-one-node mpiexec.openmpi echo | wc -l"), "6")
			}
		}
	}
	newHost(t, "").tell(t, stories)
}
