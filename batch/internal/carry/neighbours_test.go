package carry_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/lampause/lampause/test/formattest"
	"github.com/lampause/lampause/test/tier"
)

// company is a directory in which several jobs run one script, while their owner keeps working. The script gets the name of
// its job as $1, and waits in `gate NAME`.
type company struct {
	t        *testing.T
	bin, top string
	runs     map[string]*companyRun
}

type companyRun struct {
	cmd  *exec.Cmd
	done chan struct{}
}

func newCompany(t *testing.T, bin, script string) *company {
	c := &company{t: t, bin: bin, top: publicDir(t), runs: map[string]*companyRun{}}
	formattest.Must(t, os.MkdirAll(c.top+"/home/work", 0o755), os.Mkdir(c.top+"/gates", 0o755), os.Mkdir(c.top+"/tmp", 0o755))
	formattest.Write(t, c.top+"/home/work/job.sh", script+"\n")
	const gate = "#!/bin/sh\necho \"at $1\" >&2; until [ -e $GATES/$1 ]; do sleep 0.05; done\n"
	formattest.Must(t, os.WriteFile(c.top+"/gates/gate", []byte(gate), 0o755))
	return c
}

func (c *company) command(ctx context.Context, argv ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, argv[0], argv[1:]...)
	cmd.Dir, cmd.SysProcAttr = c.top+"/home/work", &syscall.SysProcAttr{Setsid: true}
	cmd.Env = []string{"PATH=/usr/bin:/bin:" + c.bin + ":" + c.top + "/gates", "HOME=" + c.top + "/home", "GATES=" + c.top + "/gates", "TMPDIR=" + c.top + "/tmp"}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	return cmd
}

func (c *company) log(name string) string {
	text, _ := os.ReadFile(c.top + "/log." + name)
	return string(text)
}

func (c *company) start(name string) {
	out, err := os.Create(c.top + "/log." + name)
	formattest.Must(c.t, err)
	defer func() { _ = out.Close() }()
	ctx, cancel := context.WithTimeout(c.t.Context(), limit)
	run := &companyRun{c.command(ctx, c.bin+"/lam", "batch", "bash", "job.sh", name), make(chan struct{})}
	run.cmd.Stderr = out
	formattest.Must(c.t, run.cmd.Start())
	go func() { _ = run.cmd.Wait(); close(run.done) }()
	c.t.Cleanup(func() { cancel(); <-run.done })
	c.runs[name] = run
}

// reach starts a job unless it runs, and waits until it is at a gate.
func (c *company) reach(name, gate string) {
	if c.runs[name] == nil {
		c.start(name)
	}
	for !strings.Contains(c.log(name), "at "+gate+"\n") {
		select {
		case <-c.runs[name].done:
			c.t.Fatalf("job %s ended before gate %s:\n%s", name, gate, c.log(name))
		case <-time.After(10 * time.Millisecond):
		}
	}
}

// end starts a job unless it runs, and checks its exit status.
func (c *company) end(name string, status int) {
	if c.runs[name] == nil {
		c.start(name)
	}
	run := c.runs[name]
	<-run.done
	delete(c.runs, name)
	if got := run.cmd.ProcessState.ExitCode(); got != status {
		c.t.Fatalf("job %s ended with %d, want %d:\n%s", name, got, status, c.log(name))
	}
}

// crash kills all processes of a job at once, as the loss of its node does.
func (c *company) crash(name string) {
	time.Sleep(400 * time.Millisecond) // the journal logs closes every 10 ms; what it lacks counts as unknown
	all := descendants(c.runs[name].cmd.Process.Pid)
	for _, signal := range []syscall.Signal{syscall.SIGSTOP, syscall.SIGKILL} {
		for _, pid := range all {
			_ = syscall.Kill(pid, signal)
		}
	}
	c.end(name, -1)
	for _, pid := range all {
		for _, err := os.Readlink(fmt.Sprintf("/proc/%d/exe", pid)); err == nil; _, err = os.Readlink(fmt.Sprintf("/proc/%d/exe", pid)) {
			time.Sleep(10 * time.Millisecond)
		}
	}
}

func descendants(pid int) []int {
	all := []int{pid}
	tasks, _ := os.ReadDir(fmt.Sprintf("/proc/%d/task", pid))
	for _, task := range tasks {
		text, _ := os.ReadFile(fmt.Sprintf("/proc/%d/task/%s/children", pid, task.Name()))
		for field := range strings.FieldsSeq(string(text)) {
			child, _ := strconv.Atoi(field)
			all = append(all, descendants(child)...)
		}
	}
	return all
}

// play carries out one line of a story. A line that begins with $ is the owner's command, and must succeed.
func (c *company) play(line string) {
	verb, rest, _ := strings.Cut(line, " ")
	name, arg, _ := strings.Cut(rest, " ")
	switch verb {
	case "$":
		if out, err := c.command(c.t.Context(), "/bin/bash", "-ec", rest).CombinedOutput(); err != nil {
			c.t.Fatalf("%s: %v\n%s\njob a said:\n%s", rest, err, out, c.log("a"))
		}
	case "open":
		for gate := range strings.FieldsSeq(rest) {
			formattest.Write(c.t, c.top+"/gates/"+gate, "")
		}
	case "reach":
		c.reach(name, arg)
	case "stop":
		formattest.Must(c.t, c.runs[name].cmd.Process.Signal(syscall.SIGTERM))
		c.end(name, 75)
	case "crash":
		c.crash(name)
	case "end":
		status, err := strconv.Atoi(arg)
		formattest.Must(c.t, err)
		c.end(name, status)
	case "said":
		if !strings.Contains(c.log(name), arg) {
			c.t.Fatalf("job %s did not say %q:\n%s", name, arg, c.log(name))
		}
	default:
		c.t.Fatal(errors.New("unknown step: " + line))
	}
}

type story struct{ script, steps string }

func playStories(t *testing.T, stories map[string]story) {
	bin := publicDir(t)
	install(t, bin)
	for name, s := range stories {
		t.Run(name, func(t *testing.T) {
			c := newCompany(t, bin, s.script)
			for line := range strings.Lines(strings.ReplaceAll(s.steps, " | ", "\n")) {
				c.play(strings.TrimSpace(line))
			}
		})
	}
}

// What the owner and other jobs do while a job waits has the effect that it would have while the job runs.
func TestTimeInTheQueue(t *testing.T) {
	tier.Engine(t)
	const frames = `for i in 1 2 3; do seq $i 999 >frame.$i; gate $i; done`
	const logs = `exec 3>log; echo $1 begins >&3; gate $1; echo $1 ends >&3`
	const table = `exec 3>>table; gate 1$1; echo $1 >&3; gate 2$1`
	playStories(t, map[string]story{
		"closed output is compressed": {frames, `reach a 1 | stop a | open 1 | reach a 2 | stop a | $ gzip frame.1; rm frame.2
			open 2 3 | end a 0 | $ test "$(echo frame.*)" = "frame.1.gz frame.3"`},
		"closed output is replaced": {frames, `reach a 1 | stop a | $ echo newer >x; mv x frame.1 | open 1 2 3 | end a 0 | $ test $(<frame.1) = newer`},
		"status files are collected": {`echo >../inbox/1; gate 1; echo >../inbox/2`, `$ mkdir ../inbox | reach a 1 | stop a | $ rm ../inbox/1
			open 1 | end a 0 | $ test "$(ls ../inbox)" = 2`},
		"the program is rebuilt": {`cp /bin/sh prog; ./prog -c 'gate 1; echo old >result'`, `reach a 1 | stop a | $ rm prog; cp /bin/false prog
			open 1 | end a 0 | $ test $(<result) = old`},
		"twins share an open log": {logs, `reach a a | reach b b | stop a | stop b | open a b | end a 0 | end b 0
			$ test "$(xargs <log)" = "b begins b ends"`},
		"a newer result is overwritten": {logs, `reach a a | stop a | open a b | end b 0 | end a 0 | said a has a copy
			$ test "$(xargs <log)" = "b begins a ends"; grep -rqx 'b ends' ../.lampause.aside-*`},
		"a twin empties a large open log": {`exec 3>log; seq 300000 >&3; gate $1; echo $1 >&3`, `reach a a | stop a | open a b | end b 0 | end a 0
			$ test "$(tail -n 2 log|xargs)" = "300000 a"`},
		"open output is replaced": {logs, `reach a a | stop a | $ echo a newer result >x; mv x log | open a | end a 70 | said a /log
			$ grep -rqx 'a newer result' ../.lampause.aside-*`},
		"open output is removed": {logs, `reach a a | stop a | $ gzip log | open a | end a 65 | said a /log was removed | $ gunzip log.gz | end a 0
			$ test "$(xargs <log)" = "a begins a ends"`},
		"an open input is changed": {`exec 3<>state; read -u3; gate 1; read -u3`, `$ seq 2 >state | reach a 1 | stop a | $ seq 3 5 >state
			open 1 | end a 65 | said a /state was changed`},
		"output is compressed after a crash": {`gate 1; echo new >>f; gate 2`, `$ echo old >f | reach a 1 | stop a | open 1 | reach a 2 | crash a
			$ gzip f | open 2 | end a 70 | said a somebody else has removed | $ test "$(zcat f.gz|xargs)" = "old new"`},
		"the owner replaces a replaced file": {`gate 1; echo job >x; mv x index; echo job >object; gate 2`, `$ echo old >index | reach a 1 | stop a | open 1
			reach a 2 | crash a | $ echo owner >y; mv y index | open 2 | end a 70 | said a /object
			$ grep -rqx owner ../.lampause.aside-* && grep -rqx old ../.lampause.aside-* && ! ls -d ../.lampause-*`},
		"a twin appends to an open table": {table, `reach a 1a | stop a | open 1a 2a 1b 2b | end b 0 | end a 0 | $ test "$(xargs <table)" = "b a"`},
		"both append before a crash": {`gate 1$1; echo $1 >>table; gate 2$1`, `$ echo head >table | reach a 1a | stop a | open 1a 1b 2b | reach a 2a
			end b 0 | crash a | open 2a | end a 70 | said a /table | $ grep -qx b table`},
		"a twin appends after a crash": {table, `reach a 1a | stop a | open 1a 1b 2b | reach a 2a | crash a | end b 0 | open 2a | end a 70
			$ grep -qx b table`},
		"both replace a history file": {`gate 1$1; echo $1 >~/.tool/new; mv ~/.tool/{new,usage}; gate 2$1; touch ended.$1`, `$ mkdir ~/.tool
			reach a 1a | stop a | open 1a 1b 2b | reach a 2a | end b 0 | crash a | open 2a | end a 70 | $ test -e ended.a`},
	})
}

func TestRollbackBesideOtherJobs(t *testing.T) {
	tier.Engine(t)
	const counted = `$ test "$(xargs <count)" = `
	playStories(t, map[string]story{
		"a twin works in a new directory": {`mkdir -p out/deep; cd out/deep; gate $1; echo >$1`, `reach a a | reach b b | crash a | open a | end a 0
			open b | end b 0 | $ test "$(ls out/deep|xargs)" = "a b"`},
		"a queued twin works there": {`[ -d out ] || mkdir out; cd out; gate $1; echo >$1`, `reach a a | reach b b | stop b | crash a | open a b
			end a 0 | end b 0 | $ test "$(ls out|xargs)" = "a b"`},
		"mkdir is repeated at a new start": {`set -e; [ $1 = b ] || mkdir out; cd out; gate $1; echo >$1`, `reach a a | reach b b | crash a
			open a b | end a 0 | end b 0`},
		"mkdir is repeated after a checkpoint": {`set -e; gate 1; [ $1 = b ] || mkdir out; cd out; gate $1; echo >$1`, `reach a 1 | stop a | open 1
			reach a a | reach b b | crash a | open a b | end a 0 | end b 0`},
		"markers go with their data": {`if [ ! -d dir.$1 ]; then mkdir dir.$1; echo $1 >dir.$1/in; fi; [ -e done ] || echo $1 >>count; touch done
			gate $1; cat dir.$1/in`, `reach a a | reach b b | crash a | open a b | end b 0 | end a 70 | said a /done`},
		"a twin that only runs changes nothing": {`[ -d dir.$1 ] || { mkdir dir.$1; echo $1 >>count.$1; }; gate $1`, `reach a a | reach b b | crash a
			open a | end a 0 | said a count.a | $ test $(<count.a) = a | open b | end b 0`},
		"a lock file stays": {
			`gate 1; [ $1 = b ] || dd conv=excl of=lock count=0 || exit 9; exec 9>>lock; gate 2$1; flock -n 9 && echo $1 >>count; gate 3$1`,
			`reach a 1 | stop a | open 1 2b | reach a 2a | reach b 3b | crash a | open 2a 3a | end a 0 | open 3b | end b 0 | ` + counted + "b",
		},
		"a twin's empty lock file stays": {`gate 1$1; set -C; : >lock || { gate 4; exit; }; gate 2$1; rm lock || exit 9; gate 3$1`, `reach a 1a | stop a
			open 1a 2a 1b | reach a 3a | reach b 2b | crash a | reach a 4 | open 4 2b 3b | end a 0 | end b 0`},
		"a scratch file is changed under a new name": {
			`mkdir $TMPDIR/d; cd $TMPDIR/d; echo old >f; gate 1; ln f g; echo new >>g; gate 2; cp f ~/work/count`,
			`reach a 1 | stop a | open 1 | reach a 2 | crash a | open 2 | end a 0 | ` + counted + `"old new"`,
		},
		"a hard link is compressed": {
			`cd ../project; ln table backup; echo new >x; mv x table; gzip backup || exit 9; gate 1`,
			`$ mkdir ../project; echo old >../project/table | reach a 1 | crash a | open 1 | end a 0 | $ test $(zcat ../project/backup.gz) = old`,
		},
	})
}

func TestLocksInTheQueue(t *testing.T) {
	tier.Engine(t)
	const claims = `exec 9>>${LOCK:-item}.lock; if flock -n 9; then gate $1; echo $1 >>count; fi`
	const took = ` | end a 70 | said a took the job's lock`
	named := func(take string) story {
		return story{take + `; gate 1$1; rm -rf lock; gate 2$1`, `reach a 1a | stop a | open 1a | reach a 2a | reach b 1b | crash a | open 2a
			end a 70 | said a /lock after the job had removed it`}
	}
	playStories(t, map[string]story{
		"a directory is retaken":   named("mkdir lock"),
		"a link is retaken":        named("ln -s $1 lock"),
		"an empty file is retaken": named("set -C; : >lock"),
		"nobody takes it":          {claims, `reach a a | end b 0 | stop a | open a | end a 0`},
		"a twin takes another":     {"LOCK=$1; " + claims, `reach a a | stop a | open a b | end b 0 | end a 0`},
		"both only share it":       {`exec 9>>lock; flock -s 9; gate $1`, `reach a a | stop a | open a b | end b 0 | end a 0`},
		"a twin has taken it":      {claims, `reach a a | stop a | open a b | end b 0` + took},
		"a queued twin took it":    {claims, `reach a a | stop a | reach b b | stop b | open a` + took},
		"the owner rewrites it":    {claims, `reach a a | stop a | $ (flock 9) 9>item.lock | open a` + took},
		"the owner holds it":       {claims, `reach a a | stop a | $ exec 9<item.lock; flock 9; timeout 60 sh -c 'until grep -q took $HOME/../log.a; do sleep .1; done' >/dev/null 2>&1 & | open a` + took},
	})
}
