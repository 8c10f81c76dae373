package workflows

import (
	"testing"

	"github.com/lampause/lampause/test/software"
	"github.com/lampause/lampause/test/tier"
)

func TestSubmitit(t *testing.T) {
	tier.Site(t)
	python := software.Conda(t, "submitit", "submitit=1.5", "python=3.12") + "/bin/python"
	// The warning then comes 5 to 35 s into a run of one minute. A task that gets it fails.
	setup := recipe(t, "submitit") + "executor.update_parameters(slurm_signal_delay_s=25)\n" + read(t, "testdata/tasks.py")
	script := func(main string) string { return writing("main.py", setup+main+"\n") + python + " main.py" }
	crossLimit(t,
		workflow{"array", 2, script(`report(executor.map_array(simulate, "ab"))`)},
		workflow{"two-nodes", 2, script(`executor.update_parameters(nodes=2); report([executor.submit(simulate, "a")])`)},
	)
}
