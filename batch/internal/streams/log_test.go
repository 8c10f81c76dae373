package streams

import (
	"encoding/binary"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/lampause/lampause/batch/internal/ledger"
	"github.com/lampause/lampause/batch/internal/system"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/test/formattest"
)

// loggedJob is a program with one output file, over several runs.
type loggedJob struct {
	t         *testing.T
	dir, path string
	step      *ledger.Step
	*Streams
	findings int
}

func newLoggedJob(t *testing.T, j system.Job) *loggedJob {
	dir := t.TempDir()
	l, err := ledger.Open(t.Context(), t.TempDir(), j)
	formattest.Must(t, err)
	s, err := l.Claim(t.Context(), "a", command("./a"), "", nobody)
	formattest.Must(t, err)
	t.Cleanup(func() { closeStep(t, s) })
	return &loggedJob{t: t, dir: dir, path: filepath.Join(dir, "log"), step: s}
}

func (j *loggedJob) open(path string, flags int) *os.File {
	f, err := os.OpenFile(path, os.O_CREATE|os.O_WRONLY|flags, 0o600)
	formattest.Must(j.t, err)
	j.t.Cleanup(func() { f.Close() })
	return f
}

// run opens the file as a shell or a batch system does, and resumes from a mark.
func (j *loggedJob) run(flags int, from *ledger.Mark, exact bool) {
	out := j.open(j.path, flags)
	if job := &j.step.Ledger.Job; job.ID != "" {
		job.Outputs = []system.Output{{Path: j.path, Appends: true}}
	}
	j.Streams = &Streams{Config: Config{Sole: true, Exact: exact}}
	j.t.Cleanup(j.Close)
	formattest.Must(j.t, j.Open(j.t.Context(), j.step, Stdio{j.open(os.DevNull, 0), out, out}, from, true))
	j.findings += len(job.Findings(job.FilesUndo, j.RollBack(from, false)))
}

// write prints text through f, and waits until that is recorded.
func (j *loggedJob) write(f *os.File, text string) {
	say(j.t, f, text)
	l := j.logs[0]
	for deadline := time.Now().Add(time.Minute); len(j.unwatch) > 0 && hasWriter(l.record.between(0, sizeOf(f), 99), 99); time.Sleep(time.Millisecond) {
		if time.Now().After(deadline) {
			j.t.Fatal("not recorded")
		}
	}
}

func (j *loggedJob) print(text string) { j.write(j.program[1], text) }

func (j *loggedJob) checkpoint() *ledger.Mark {
	m, err := j.Mark()
	formattest.Must(j.t, err, j.Keep(j.t.Context(), &m))
	return &m
}

func (j *loggedJob) want(files map[string]string, findings int) {
	j.t.Helper()
	got := map[string]string{}
	entries, err := os.ReadDir(j.dir)
	for _, e := range entries {
		if text, err := os.ReadFile(filepath.Join(j.dir, e.Name())); err == nil {
			got[e.Name()] = string(text)
		}
	}
	if err != nil || !maps.Equal(got, files) || j.findings != findings {
		j.t.Errorf("%q with %d findings, want %q with %d: %v", got, j.findings, files, findings, err)
	}
}

func TestSharedLogAfterACrash(t *testing.T) {
	other := func(j *loggedJob) { j.write(j.open(j.path, os.O_APPEND), "other\n") }
	for name, c := range map[string]struct {
		play     func(*loggedJob)
		stays    string
		findings int
	}{
		"alone":                 {play: func(j *loggedJob) { j.print("2\n") }},
		"like a message":        {play: func(j *loggedJob) { j.print("lam: 0.4\n") }},
		"around a message":      {func(j *loggedJob) { j.print("2\n"); j.write(j.own[2], "note\n"); j.print("3\n") }, "note\n", 0},
		"another after the run": {func(j *loggedJob) { j.print("2\n"); j.Close(); other(j) }, "other\n", 0},
		"another between":       {func(j *loggedJob) { other(j); j.print("2\n") }, "other\n2\n", 1},
		"another last":          {func(j *loggedJob) { j.print("2\n"); other(j) }, "2\nother\n", 1},
		"no room aside":         {func(j *loggedJob) { j.print("2\n"); j.step.Record.Files.AsideLimit = 1 }, "2\n", 1},
		"record lost":           {func(j *loggedJob) { j.print("lam: 2\n"); os.Remove(filepath.Join(j.step.Dir, "appends.1")) }, "lam: 2\n", 1},
		"edited":                {func(j *loggedJob) { j.print("2\n"); j.Close(); formattest.Write(j.t, j.path, "old\n1\nmine\n") }, "mine\n", 1},
	} {
		t.Run(name, func(t *testing.T) {
			j := newLoggedJob(t, system.Job{Run: "1"})
			formattest.Write(t, j.path, "old\n")
			j.run(os.O_APPEND, nil, false)
			j.print("1\n")
			m := j.checkpoint()
			c.play(j)
			j.Close()
			j.run(os.O_APPEND, m, false)
			j.want(map[string]string{"log": "old\n1\n" + c.stays}, c.findings)
		})
	}
}

// Whatever a script does to its log, the files are as if the batch system had not opened it again.
func TestLogThatTheScriptChanges(t *testing.T) {
	for command, want := range map[string]map[string]string{
		"echo named >>log":          {"log": "1\nnamed\n2\n3\n"},
		"echo new >log":             {"log": "new\n2\n3\n"},
		"mv log better":             {"better": "1\n2\n3\n"},
		"mv log old; echo new >log": {"old": "1\n2\n3\n", "log": "new\n"},
		"sed -i s/1/one/ log":       {"log": "one\n"},
		"rm log":                    {},
	} {
		for _, flags := range []int{os.O_APPEND, os.O_APPEND | os.O_TRUNC} {
			t.Run(fmt.Sprint(command, flags), func(t *testing.T) {
				j := newLoggedJob(t, system.Job{ID: "7", Number: "7", Run: "1", Appends: flags == os.O_APPEND})
				j.run(flags, nil, false)
				j.print("1\n")
				j.checkpoint()
				formattest.Must(t, exec.CommandContext(t.Context(), "sh", "-c", `cd "$0"; `+command, j.dir).Run())
				for _, line := range []string{"2\n", "3\n"} {
					m := j.checkpoint()
					j.Close()
					j.run(flags, m, true)
					j.print(line)
				}
				j.want(want, 0)
			})
		}
	}
}

func TestLogResumedInAnyWay(t *testing.T) {
	modes := []int{os.O_TRUNC, os.O_APPEND}
	for order := range 8 {
		j := newLoggedJob(t, system.Job{Run: "1"})
		var m *ledger.Mark
		for run := range 3 {
			j.run(modes[order>>run&1], m, true)
			j.print(fmt.Sprintln(run))
			m = j.checkpoint()
			j.Close()
		}
		j.want(map[string]string{"log": "0\n1\n2\n"}, 0)
	}
}

// The script knows its log by the id of its first job.
func TestLogOfAJobThatResumesAnother(t *testing.T) {
	j := newLoggedJob(t, system.Job{ID: "7", Number: "7", Run: "1", Tags: []string{"7"}})
	j.path = filepath.Join(j.dir, "slurm-7.out")
	j.run(os.O_APPEND|os.O_TRUNC, nil, false)
	j.print("1\n")
	m := j.checkpoint()
	j.print("Killed\n")
	j.path = filepath.Join(j.dir, "slurm-8.out")
	j.run(os.O_APPEND|os.O_TRUNC, m, false)
	j.print("2\n")
	j.want(map[string]string{"slurm-7.out": "1\n2\n", "slurm-8.out": "1\n2\n", "slurm-7.out.1": "1\nKilled\n"}, 0)
}

func TestAppendedLogOfARelease(t *testing.T) {
	j := newLoggedJob(t, system.Job{Run: "1"})
	formattest.Write(t, j.path, "old\n1\n2\n")
	var st syscall.Stat_t
	formattest.Must(t, syscall.Stat(j.path, &st))
	record, err := binary.Append(nil, binary.LittleEndian, []int64{int64(st.Ino), 4, 4, 8, st.Mtim.Nano()})
	formattest.Must(t, err, os.WriteFile(filepath.Join(j.step.Dir, "appended.1"), append(record, 0), 0o600))
	j.run(os.O_APPEND, &ledger.Mark{Outputs: map[string]int64{j.path: 6}}, false)
	j.want(map[string]string{"log": "old\n1\n"}, 0)
}
