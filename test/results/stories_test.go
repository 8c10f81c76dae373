package results

import (
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/test/formattest"
	"github.com/lampause/lampause/test/progtest"
	"github.com/lampause/lampause/test/sitetest"
	"github.com/lampause/lampause/test/tier"
)

// story is a script and what happens to it.
type story struct {
	name   string
	needs  string // a program
	before string // commands of the owner
	script string
	steps  string // for stage.play, separated by " | "
	prints string // in a plain run
	status int    // under lampause; with 0 it prints the same
	names  string // in lampause's message
	temp   bool   // the job has a $TMPDIR of its own
}

// lostWork are the steps of a job that resumes from gate 1, and crashes at gate 2.
const lostWork = "at 1 | stop | pass 1 | at 2 | "

func inputStories() []story {
	const reads = `gate 1; t=$(cat ../params); gate 2; echo "result for $t"`
	const params = "echo 300 >../params"
	return []story{
		{
			name: "closed input edited", before: params, script: reads, prints: "result for 300", status: job.ExitInternal, names: "params",
			steps: lostWork + "$ echo 350 >../params | crash | pass 2",
		},
		{
			name: "closed input touched", before: params, script: reads, prints: "result for 300",
			steps: lostWork + "$ cp ../params ../copy; mv ../copy ../params | crash | pass 2",
		},
		{
			name: "input edited in the queue", before: params, script: reads, prints: "result for 350",
			steps: "at 1 | stop | $ echo 350 >../params | pass 1 | pass 2",
		},
		{
			name: "input edited before the first checkpoint", before: params, script: reads, prints: "result for 300", status: job.ExitInternal, names: "params",
			steps: "pass 1 | at 2 | $ echo 350 >../params | crash | pass 2",
		},
		{
			name: "input opened for updating", before: "echo 300 >params", prints: "result for 300", status: job.ExitInternal, names: "params",
			script: `gate 1; read -r t <>params; gate 2; echo "result for $t"`,
			steps:  lostWork + "$ sed -i s/300/350/ params | crash | pass 2",
		},
		{
			name: "input opened for updating, and rewritten", before: "echo 300 >params", prints: "result for 300", status: job.ExitInternal, names: "params",
			script: `gate 1; read -r t <>params; gate 2; echo "result for $t"`,
			steps:  lostWork + "$ sleep 0.5; echo 350 >params | crash | pass 2",
		},
		{
			name: "linked input edited", before: "echo 300 >params", prints: "300", status: job.ExitInternal, names: "case",
			script: `gate 1; ln params case; t=$(cat case); gate 2; echo $t`,
			steps:  lostWork + "$ sleep 0.5; echo 350 >params | crash | pass 2",
		},
		{
			name: "large input linked and updated", before: "truncate -s 9M mesh", prints: "1", steps: lostWork + "crash | pass 2",
			script: `gate 1; ln mesh case; t=$(tr -d '\0' <case); echo x 1<>case; gate 2; echo $t $(grep -ac x mesh)`,
		},
		{
			name: "source of a fresh result edited", before: "echo 1 >source; touch -d yesterday source; cp source built", prints: "1", status: job.ExitInternal, names: "source",
			script: `gate 1; [ source -ot built ] || cp source built; t=$(cat built); gate 2; echo $t`,
			steps:  lostWork + "$ echo 22 >source | crash | pass 2",
		},
		{
			name: "awaited file filled", before: "touch part", prints: "5", steps: lostWork + "crash | $ echo 5 >part | pass 2",
			script: `gate 1; [ -s part ] || gate 2; [ -s part ] && cat part || echo 5`,
		},
		{
			name: "program rebuilt", before: `printf '#!/bin/sh\necho 1\n' >../model; chmod +x ../model`, prints: "1", status: job.ExitInternal, names: "model",
			script: `gate 1; t=$(../model); gate 2; echo $t`,
			steps:  lostWork + "$ sed -i s/1/2/ ../model | crash | pass 2",
		},
		{
			name: "own file read again", prints: "2", steps: lostWork + "crash | pass 2",
			script: `echo 1 >count; gate 1; echo $(($(cat count) + 1)) >next; mv next count; cat count >/dev/null; gate 2; cat count`,
		},
		{
			name: "large input edited and extended", before: "truncate -s 17G input", prints: "0", status: job.ExitConflict, names: "input",
			script: `exec <input; head -c 500000 >/dev/null; gate 1 </dev/null; head -c 10 | tr -d '\0' | wc -c`,
			steps:  "at 1 | stop | $ echo 1 |dd of=input bs=1 seek=400000 conv=notrunc; echo 3 >>input | pass 1",
		},
		{
			name: "results archived", before: "mkdir ~/months ~/archive", prints: "finished",
			script: `for m in 1 2 3; do mkdir ~/months/$m; for d in {1..9}; do echo $d >~/months/$m/$d; done; gate $m; done; echo finished`,
			steps:  "at 1 | stop | pass 1 | at 2 | stop | pass 2 | at 3 | stop | $ mv ~/months/1 ~/archive | pass 3",
		},
	}
}

func fileStories() []story {
	return []story{
		{
			name: "half-written cache", before: "mkdir -p ~/.cache/model", prints: "10", steps: lostWork + "crash | pass 2",
			script: `gate 1; t=~/.cache/model/table; [ -e $t ] || { seq 5; gate 2; seq 6 10; } >$t; wc -l <$t`,
		},
		{
			name: "file beyond the longest path", needs: "/usr/bin/python3", prints: "1", status: job.ExitInternal, names: "may not go back", steps: lostWork + "crash | pass 2",
			script: `deep() { python3 -c "import os; [(os.makedirs('d' * 250, exist_ok=True), os.chdir('d' * 250)) for _ in range(20)]; $1"; }
deep "open('f', 'w')"; gate 1; deep "open('f', 'a').write('x')"; gate 2; deep "print(len(open('f').read()))"`,
		},
		{
			name: "file with a lease", needs: "/usr/bin/python3", prints: "b'0'", status: job.ExitInternal, names: "lease", steps: lostWork + "crash | pass 2",
			script: `exec python3 -c "import fcntl, os
f = os.open('../f', os.O_RDWR | os.O_CREAT); os.write(f, b'0'); fcntl.fcntl(f, fcntl.F_SETLEASE, fcntl.F_WRLCK)
os.system('gate 1'); was = os.pread(f, 1, 0); os.pwrite(f, b'1', 0); os.system('gate 2'); print(was)"`,
		},
		{
			name: "link count", before: "mkdir ../store ../old; seq 9999 >../store/mesh; ln ../store/mesh ../old", prints: "1",
			script: `rm -r ../old; stat -c %h ../store/mesh`,
		},
		{
			name: "ctime after a checkpoint", before: "mkdir ../old; seq 9999 >data; ln data ../old", prints: "same",
			script: `rm ../old/data; was=$(stat -c %z data); gate 1; gate 2; gate 3; [ "$was" = "$(stat -c %z data)" ] && echo same`,
			steps:  "at 1 | stop | pass 1 | at 2 | stop | pass 2 | at 3 | stop | pass 3",
		},
		{
			name: "hard link removed in lost work", before: "mkdir ../data", prints: "two", steps: lostWork + "crash | pass 2",
			script: `echo one >f; ln f ../data/g; exec 5<>f; gate 1; rm f; gate 2; echo two >&5; cat ../data/g`,
		},
		{
			name: "directory that stayed for a neighbour", prints: "10", steps: lostWork + "neighbour | at 3 | crash | pass 2",
			script: `if [ $1 = neighbour ]; then cd results; exec gate 3; fi
gate 1; [ -d results ] || { mkdir results; seq 10 >results/index; }; gate 2; wc -l <results/index`,
		},
		{
			name: "project listed", before: "seq 1000 >table", prints: "../run/job.sh ../run/table",
			script: `rm table; seq 5 >table; echo $(find .. ! -type d | sort)`,
		},
		{
			name: "hard link into scratch space", temp: true, prints: "2", status: job.ExitInternal, names: "fort.7",
			script: `echo 1 >result; ln result $TMPDIR/fort.7; gate 1; echo 2 >>$TMPDIR/fort.7; wc -l <result`,
			steps:  "at 1 | stop | site rm $TMPDIR/* | pass 1",
		},
		{
			name: "attribute in scratch space", needs: "/usr/bin/python3", temp: true, prints: "b'K'", steps: "at 1 | stop | site rm $TMPDIR/* | pass 1",
			script: `echo 1 >$TMPDIR/f; python3 -c "import os; os.setxattr('$TMPDIR/f', 'user.unit', b'K')"; gate 1
python3 -c "import os; print(os.getxattr('$TMPDIR/f', 'user.unit'))"`,
		},
		{
			name: "machine booted after a crash", prints: "1", status: job.ExitInternal, names: "went down",
			script: `gate 1; echo 1 >>table; gate 2; cat table`,
			steps:  lostWork + `crash | site find ~ -name boot -type l -exec ln -sfn earlier {} \; | pass 2`,
		},
		{
			name: "machine booted after a stop", prints: "1", script: `gate 1; echo 1 >>table; gate 2; cat table`,
			steps: lostWork + `stop | site find ~ -name boot -type l -exec ln -sfn earlier {} \; | pass 2`,
		},
	}
}

// overwriteStories have a large output that is open only for writing, in which the job marks the records that it has done.
func overwriteStories() (all []story) {
	const program = `exec /usr/bin/python3 -c '
import os, subprocess
out = %s; os.write(out, bytes(20 << 20)); done = 0
for i in 1, 2, 3, 4, 5:
    subprocess.run(["gate", str(i)]); at = 1234567 * i
    if os.pread(os.open("grid", os.O_RDONLY), 1, at) == bytes(1):
        %s; done += 1
    os.lseek(out, 0, os.SEEK_END); os.write(out, bytes(100))
os.write(3, b"%%d %%d" %% (done, os.path.getsize("grid")))' 3>&1 %s`
	const opened, seek = `os.open("grid", os.O_WRONLY | os.O_CREAT)`, `os.lseek(out, at, 0); os.write(out, b"x")`
	for _, c := range [][4]string{
		{"seek", opened, seek},
		{"seek from the end", opened, `os.lseek(out, at - os.fstat(out).st_size, 2); os.write(out, b"x")`},
		{"pwrite", opened, `os.pwrite(out, b"x", at)`},
		{"duplicate", opened, `twin = os.dup(out); os.pwrite(twin, b"x", at); os.close(twin)`},
		{"copy_file_range", opened, `os.copy_file_range(os.open("job.sh", os.O_RDONLY), out, 1, 0, at)`},
		{"standard output", "1", seek, ">grid"},
		{"appended file mapped", `os.open("grid", os.O_RDWR | os.O_CREAT | os.O_APPEND)`, `import mmap; m = mmap.mmap(out, 0); m[at] = 1; m.close()`},
		{"append flag cleared", `os.open("grid", os.O_WRONLY | os.O_CREAT | os.O_APPEND)`, `import fcntl; fcntl.fcntl(out, fcntl.F_SETFL, 0); ` + seek},
	} {
		all = append(all, story{
			name: c[0], needs: "/usr/bin/python3", script: fmt.Sprintf(program, c[1], c[2], c[3]), prints: "5 20972020",
			steps: "at 1 | checkpoint | pass 1 | at 2 | crash | pass 2 | at 3 | crash | pass 3 | at 4 | checkpoint | pass 4 | at 5 | crash | pass 5",
		})
	}
	return all
}

func processStories() []story {
	return []story{
		{name: "times", script: `$TIMES 'gate 1' 'gate 2'`, prints: "times continue", steps: lostWork + "stop | pass 2"},
		{
			name: "options of an unconnected socket", needs: "/usr/bin/python3", prints: "b'lo' 1", steps: "at 1 | stop | pass 1",
			script: `exec python3 -c "import os, socket as S
s, no_check = S.socket(), 11; s.setsockopt(S.SOL_SOCKET, S.SO_BINDTODEVICE, b'lo'); s.setsockopt(S.SOL_SOCKET, no_check, 1)
os.system('gate 1'); print(s.getsockopt(S.SOL_SOCKET, S.SO_BINDTODEVICE, 16)[:2], s.getsockopt(S.SOL_SOCKET, no_check))"`,
		},
		{
			name: "CPU time that is asked for all the time", needs: "/usr/bin/python3", prints: "True", steps: lostWork + "stop | pass 2",
			script: `exec python3 -c "import os, resource
def used(): return sum(resource.getrusage(0)[:2])
os.system('gate 1')
while used() < 1: pass
before = used(); os.system('gate 2'); print(used() >= before)"`,
		},
		{
			name: "watcher", needs: "/usr/bin/inotifywait", before: "mkdir inbox", prints: "1", status: job.ExitInternal, names: "inbox",
			script: `exec < <(inotifywait -m -e close_write --format %f inbox 2>&1); read -r; read -r; gate 1; gate 2
n=0; while read -r f && [ $f != END ]; do n=$((n+1)); done; echo $n; kill $!`,
			steps: "at 1 | stop | $ touch inbox/a | pass 1 | at 2 | $ touch inbox/END | pass 2",
		},
	}
}

func TestInputs(t *testing.T) {
	tier.Engine(t)
	tell(t, inputStories())
}

func TestFiles(t *testing.T) {
	tier.Engine(t)
	tell(t, fileStories())
}

func TestOverwrites(t *testing.T) {
	tier.Engine(t)
	tell(t, overwriteStories())
}

func TestProcesses(t *testing.T) {
	tier.Engine(t)
	tell(t, processStories())
}

// TestOlderKernel has the stories in which init answers calls, under its other backend.
func TestOlderKernel(t *testing.T) {
	tier.Engine(t)
	sitetest.Imitate(t, "rhel8")
	tell(t, []story{inputStories()[0], inputStories()[10], fileStories()[3], fileStories()[6], fileStories()[7], processStories()[0], overwriteStories()[0]})
}

// tell plays each story without lampause, and with it.
func tell(t *testing.T, stories []story) {
	programs := t.TempDir()
	formattest.Must(t, progtest.Programs(t.Context(), "../..", programs))
	times := progtest.Build(t, "testdata/times.c", "-pthread")
	for _, st := range stories {
		t.Run(st.name, func(t *testing.T) {
			if _, err := exec.LookPath(st.needs); st.needs != "" && err != nil {
				t.Skipf("%s is not installed: ./run deps engine", st.needs)
			}
			for _, plain := range []bool{true, false} {
				s := newStage(t, programs, st.script, plain)
				s.env = append(s.env, "TIMES="+times)
				st.check(t, s)
			}
		})
	}
}

func (st story) check(t *testing.T, s *stage) {
	t.Helper()
	if st.temp {
		formattest.Must(t, os.Mkdir(s.root+"/local/job.47110", 0o700))
		s.env = append(s.env, "TMPDIR="+s.root+"/local/job.47110")
	}
	s.work(st.before)
	var steps []string
	if st.steps != "" {
		steps = strings.Split(st.steps, " | ")
	}
	code, got, said := s.play(steps), s.read("job.out"), s.read("job.err")
	switch {
	case s.plain || st.status == 0:
		if code != 0 || got != st.prints {
			t.Fatalf("plain=%v: exit %d and %q, want 0 and %q:\n%s", s.plain, code, got, st.prints, said)
		}
	case code != st.status || !strings.Contains(said, st.names):
		t.Errorf("exit %d and %q, want %d and a message on %s:\n%s", code, got, st.status, st.names, said)
	}
}
