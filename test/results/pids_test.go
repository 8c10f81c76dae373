package results

import (
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/test/formattest"
	"github.com/lampause/lampause/test/progtest"
	"github.com/lampause/lampause/test/sitetest"
	"github.com/lampause/lampause/test/tier"
)

// onKernels runs a test with each backend of interception.
func onKernels(t *testing.T, test func(t *testing.T, programs string)) {
	programs := t.TempDir()
	formattest.Must(t, progtest.Programs(t.Context(), "../..", programs))
	t.Run("this", func(t *testing.T) { test(t, programs) })
	t.Run("rhel8", func(t *testing.T) {
		sitetest.Imitate(t, "rhel8")
		test(t, programs)
	})
}

func (s *stage) await(what string, holds func() bool) {
	s.t.Helper()
	for deadline := time.Now().Add(2 * time.Minute); !holds(); time.Sleep(20 * time.Millisecond) {
		if time.Now().After(deadline) {
			s.t.Fatalf("waited in vain until %s", what)
		}
	}
}

// printedIDs returns the numbers that a job prints before a word.
func (s *stage) printedIDs(name, word string) (ids []int) {
	s.t.Helper()
	s.await(name+" prints "+word, func() bool { return strings.Contains(s.read(name+".out"), word) })
	for text := range strings.FieldsSeq(s.read(name + ".out")) {
		if id, err := strconv.Atoi(text); err == nil {
			ids = append(ids, id)
		}
	}
	return ids
}

// TestProcessIDsDiffer: three jobs and a plain one fork at the same time. The node sees an id for as long as its process lives.
func TestProcessIDsDiffer(t *testing.T) {
	tier.Engine(t)
	forks := progtest.Build(t, "testdata/forks.c", "-pthread")
	onKernels(t, func(t *testing.T, programs string) {
		s, names, runs := newStage(t, programs, forks, false), []string{"a", "b", "c", "plain"}, []*run{}
		for _, name := range names {
			s.plain = name == "plain"
			runs = append(runs, s.launch(name))
		}
		owners := map[int]string{}
		for _, name := range names {
			for _, id := range s.printedIDs(name, "ready") {
				if other := owners[id]; other != "" {
					t.Errorf("jobs %s and %s have process %d", other, name, id)
				}
				if owners[id] = name; unix.Kill(id, 0) != nil {
					t.Errorf("the node does not see process %d of job %s", id, name)
				}
			}
		}
		if len(owners) != 81*len(names) {
			t.Errorf("%d ids", len(owners))
		}
		s.open("1")
		for _, name := range names {
			for _, id := range s.printedIDs(name, "reaped")[1:] {
				s.await("the id of an ended process is free", func() bool { return unix.Kill(id, 0) != nil })
			}
		}
		s.open("2")
		for i, r := range runs {
			if s.job = r; s.end() != 0 {
				t.Error(s.read(names[i] + ".err"))
			}
		}
	})
}

func TestForksUnderAFastTimer(t *testing.T) {
	tier.Engine(t)
	ticks := progtest.Build(t, "testdata/ticks.c")
	onKernels(t, func(t *testing.T, programs string) {
		if s := newStage(t, programs, ticks, false); s.play(nil) != 0 {
			t.Error(s.read("job.err"))
		}
	})
}

// TestPIDFile: a job waits for the holder of a pid file, whether that is a job or not, and also after a restart.
func TestPIDFile(t *testing.T) {
	tier.Engine(t)
	const script = `if [ $1 = holder ]; then echo $$ >$TOP/pid; echo held; gate 1; echo whole >$TOP/table; exit; fi
sleep 0 & wait $!; kill -0 $! 2>/dev/null && echo "its ended child lives"
gate 0; while kill -0 $(cat $TOP/pid) 2>/dev/null; do echo waits >&2; sleep 0.1; done; cat $TOP/table`
	onKernels(t, func(t *testing.T, programs string) {
		for _, plain := range []bool{true, false} {
			s := newStage(t, programs, script, plain)
			s.launch("holder")
			s.printedIDs("holder", "held")
			s.plain = false
			s.reach("0")
			s.stop()
			s.resume()
			s.open("0")
			s.await("the job waits", func() bool { return strings.Contains(s.read("job.err"), "waits") })
			s.open("1")
			if code := s.end(); code != 0 || s.read("job.out") != "whole" {
				t.Errorf("plain holder: %v; exit %d and %q:\n%s", plain, code, s.read("job.out"), s.read("job.err"))
			}
		}
	})
}

// TestStrangerWithTheIDOfAChild: where a job resumes, the id of a child that has ended may be another process's.
func TestStrangerWithTheIDOfAChild(t *testing.T) {
	tier.Engine(t)
	if procfs.PIDMax() > 1<<16 {
		t.Skip("this kernel has too many process ids to go through")
	}
	programs := t.TempDir()
	formattest.Must(t, progtest.Programs(t.Context(), "../..", programs))
	s := newStage(t, programs, `sleep 0 & wait $!; echo $! ended; gate 1; ! kill -0 $!`, false)
	s.reach("1")
	child := s.printedIDs("job", "ended")[0]
	s.stop()
	s.await("the id is in use again", func() bool {
		for range procfs.PIDMax() {
			stranger, err := kernel.StartPlaceholder()
			if formattest.Must(t, err); int(stranger) == child {
				t.Cleanup(stranger.End)
				return true
			}
			stranger.End()
			kernel.SchedYield()
		}
		return unix.Kill(child, 0) == nil
	})
	if code := s.play([]string{"pass 1"}); code != 0 {
		t.Errorf("exit %d:\n%s", code, s.read("job.err"))
	}
}
