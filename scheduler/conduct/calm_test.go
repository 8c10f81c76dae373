package conduct

import (
	"testing"
	"time"

	"github.com/lampause/lampause/job"
)

// Under a launcher, checkpoints in quick succession do not displace the last one from which the job has run on calmly.
func TestCalmEpochStays(t *testing.T) {
	for launcher, want := range map[string]int{"": 2, job.LauncherOpenMPI: 4} {
		w := newWorld(1, 2, 1)
		w.fixed, w.work = true, time.Hour
		spec := simSpec(2, time.Hour)
		if spec.PPN, spec.Launcher = 1, launcher; launcher != "" {
			spec.Slots = 2
		}
		w.start(spec)
		if w.bad != nil {
			t.Fatal(w.bad)
		}
		kept := func(checkpoints ...time.Duration) int {
			for _, pause := range checkpoints {
				w.run(w.now+pause, w.ended)
				w.user(Verb{Kind: VerbCheckpoint})
			}
			w.run(w.now+time.Second, w.ended)
			return len(w.st.Jobs[1].Epochs)
		}
		if got := kept(time.Minute, time.Minute, time.Minute, 700*time.Millisecond, 700*time.Millisecond); got != want || w.bad != nil {
			t.Errorf("launcher %q: %d epochs stay, want %d: %v", launcher, got, want, w.bad)
		}
		if got := kept(time.Minute); got != 2 {
			t.Errorf("launcher %q: %d epochs stay after a calm minute", launcher, got)
		}
	}
}
