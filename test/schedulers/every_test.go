package schedulers

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/lampause/lampause/test/progtest"
	"github.com/lampause/lampause/test/tier"
)

// batchScript is a script that has to give the same results under lam as after a plain submission. It waits at
// gate 1 until a run has reached its time limit.
type batchScript struct {
	body         string
	nodes        int  // 0: one slot
	spares       int  // more nodes under lam
	protects     bool // by its first command, and not by its submission
	calls        bool // it has lam batch in the place of PROTECT
	noFirstLine  bool
	array        bool
	losesNode    bool
	wantsMessage string
	fails        bool
}

const (
	// waitAtGate is for scripts that run neither work.sh nor ring.c.
	waitAtGate = `until [ -e "$GATES/open1" ]; do echo >>"$GATES/at1"; sleep 0.2; done` + "\n"
	countSlots = "hosts | uniq -c | awk '{ print $1 }'\n"
	mpich      = "hosts >machines; mpiexec.mpich -f machines -n $(wc -l <machines) ring.mpich %d; rm machines\n"
	openMPI    = "hosts >machines; mpiexec.openmpi --hostfile machines ring.openmpi %d; rm machines\n"
	twoSteps   = "export FROM_SCRIPT='a \"b\"'\n%s" + countSlots + "%s"
)

func steps(launch string) string {
	return fmt.Sprintf(twoSteps, fmt.Sprintf(launch, 1), fmt.Sprintf(launch, 2))
}

func batchScripts(d dialect) map[string]batchScript {
	onEachHost := "for host in $(hosts | uniq); do start-on $host /bin/mkdir $PWD/on.$host; done; ls -d on.* | wc -l; rmdir on.*\n"
	if d.slots != "" {
		onEachHost += d.slots + " /bin/sh -c \"mktemp $PWD/slot.XXXXXX >/dev/null\"; ls slot.* | wc -l; rm slot.*\n"
	}
	return map[string]batchScript{
		"serial":        {body: "BODY", fails: true},
		"no-first-line": {body: waitAtGate + `echo "$GREETING"; ` + countSlots, protects: true, noFirstLine: true},
		"one-node":      {body: steps(mpich) + onEachHost, nodes: 1, protects: true},
		"call":          {body: "echo before; PROTECT bash -c 'echo first; " + waitAtGate + "echo last'; echo after", calls: true},
		"array":         {body: "mkdir $TASK; cd $TASK; bash ../work.sh >out 2>err || true", array: true},
		"clients": {body: waitAtGate + fmt.Sprintf(d.alive, "$JOB") + " >/dev/null && echo it runs\n" +
			"printf '#!/bin/sh\\necho followed >%s/follower\\n' $PWD >${TMPDIR:-/tmp}/next.$$\n" +
			d.submit + " -o /dev/null -e /dev/null " + d.input + " ${TMPDIR:-/tmp}/next.$$ >/dev/null; until [ -s follower ]; do sleep 0.2; done"},

		"mpich":    {body: steps(mpich), nodes: 2},
		"openmpi":  {body: steps(openMPI), nodes: 2, protects: true},
		"starters": {body: onEachHost + fmt.Sprintf(mpich, 1) + onEachHost + fmt.Sprintf(d.alive, "$JOB") + " >/dev/null && echo it runs", nodes: 3},
		"spare":    {body: steps(mpich), nodes: 2, spares: 1, losesNode: true, wantsMessage: "4 ranks on"},
		"no-spare": {body: steps(openMPI), nodes: 3, losesNode: true},
		"half":     {body: steps(mpich), nodes: 2, losesNode: true}, // no majority is left
	}
}

// job is a story on a cluster.
type job struct {
	*story
	c *cluster
}

// write writes job.sh.
func (j job) write(b batchScript, lam string) {
	j.Helper()
	lines := []string{"#!/bin/bash", j.c.directive + " " + j.c.options}
	if b.noFirstLine {
		lines = lines[1:]
	}
	if b.protects && lam != "" {
		lines = append(lines, `eval "$(lam protect `+lam+`)"`)
	}
	if lam != "" {
		lam = "lam batch " + lam
	}
	b.body = strings.Replace(b.body, "PROTECT", lam, 1)
	j.script(append(lines, j.c.prelude, `hosts >"$GATES/hosts"`, b.body)...)
}

// submit submits job.sh from a session with a shell function and an apostrophe in its variables, and returns the id.
func (j job) submit(command, options string) string {
	j.Helper()
	return j.sh(`module() { eval "$(echo 'true' "$@")"; }; export -f module; export OWNER="it's mine"; ` +
		command + " " + j.c.export + " " + options + " " + j.c.input + " job.sh | " + j.c.number)
}

func (j job) options(b batchScript, spares int) (options string) {
	if b.nodes > 0 {
		options = fmt.Sprintf(j.c.nodes, b.nodes+spares, 2*(b.nodes+spares))
	}
	if b.array {
		options += " -o /dev/null -e /dev/null " + j.c.array
	}
	return options
}

func (j job) awaitGone(id string) {
	j.Helper()
	j.until("! { " + fmt.Sprintf(j.c.alive, id) + "; } >/dev/null 2>&1")
}

// awaitEnd waits until lam lists the job, or each of its tasks, in a final state, and returns those.
func (j job) awaitEnd() string {
	j.Helper()
	states := "lam job '" + j.id + "' -o json | grep -Eo '\"state\": *\"[A-Z]+' | grep -Eo '[A-Z]+$' | sort -u"
	j.until("now=$(" + states + `); [ "$now" ] && ! grep -qE 'QUEUED|RUNNING' <<<"$now"`)
	return j.sh(states)
}

// lsfReport matches what LSF puts around the output of each run.
var lsfReport = regexp.MustCompile(`(?s)Sender: LSF System.*?The output \(if any\) follows:\n\n|\n\nPS:\n\nRead file <[^>]*> for stderr output of this job.\n\n`)

// lateSetpgid matches a harmless warning of Open MPI's launcher, which it prints if its child is the first to run.
var lateSetpgid = regexp.MustCompile(`(?m)^\[\S+\] plm:rsh: Warning: setpgid\(\d+,\d+\) failed in parent with errno=Permission denied\(13\)\n`)

// results returns the files in a directory.
func (j job) results(dir string) string {
	j.Helper()
	var all strings.Builder
	for name := range strings.FieldsSeq(j.sh("cd " + dir + "; find . -name '.lam*' -prune -o -type f -not -name '*.sh' -not -name '*.p[oe][0-9]*' -print | sort")) {
		text := read(dir + "/" + name)[0]
		for _, noise := range []*regexp.Regexp{lsfReport, messages, lateSetpgid} {
			text = noise.ReplaceAllString(text, "")
		}
		fmt.Fprintf(&all, "== %s\n%s", name, text)
	}
	return all.String()
}

// runPlain returns the results of a script without lam.
func (j job) runPlain(b batchScript) string {
	j.Helper()
	plain := job{&story{T: j.T, host: j.host, dir: j.dir + ".plain", gates: j.gates + ".plain"}, j.c}
	j.sh("mkdir " + plain.dir + " " + plain.gates)
	plain.open(1, 2)
	plain.write(b, "")
	plain.awaitGone(plain.submit(j.c.submit, j.options(b, 0)))
	return j.results(plain.dir)
}

// compare runs a script through a time limit, and through the loss of a node if it says so.
func (j job) compare(b batchScript) {
	want := j.runPlain(b)
	lam, command := "--lam-margin=592s", j.c.submit
	if b.losesNode {
		lam = fmt.Sprint("--lam-margin=570s --lam-interval=3s --lam-spares=", b.spares)
	}
	if j.write(b, lam); !b.protects && !b.calls {
		command = "lam " + command + " " + lam
	}
	j.id = j.submit(command, j.options(b, b.spares))
	if b.losesNode {
		j.loseNode(b.spares > 0)
	}
	if b.array {
		j.until(`[ $(grep -l '"from": *[1-9]' .lam/*/*/step.json | wc -l) = 2 ]`)
		j.open(1, 2)
	} else {
		j.interrupt("", 1)
	}
	j.want("state", j.awaitEnd(), map[bool]string{false: "DONE", true: "STORED"}[b.fails]) // a job that has failed keeps its checkpoint
	progtest.WantNoRefusal(j, j.text("err"))
	j.want("results", j.results(j.dir), want)
	j.wantMessage(b.wantsMessage)
}

// loseNode cuts the power of the job's second node, and boots that again once the job has coped.
func (j job) loseNode(hasSpare bool) {
	j.Helper()
	j.reach(1)
	j.await("a checkpoint", func() bool { return read(j.ledger+"/cluster/*/COMMITTED") != nil })
	node := slices.Compact(strings.Fields(read(j.gates + "/hosts")[0]))[1]
	j.c.power(j.T, "off", node)
	powerOn := sync.OnceFunc(func() { j.c.power(j.T, append([]string{"on", node}, j.c.daemon...)...) })
	defer powerOn()
	time.Sleep(time.Second) // for the ranks to miss their peers
	if hasSpare {
		j.reach(1)
		j.want("runs", j.sh("grep -c '\"began\"' "+j.ledger+"/step.json"), "1")
	} else {
		time.Sleep(3 * time.Second)
		j.want("runs that wait for the silent node", j.sh("pgrep -f '^[^ ]*lam protect' >/dev/null && grep -c '\"began\"' "+j.ledger+"/step.json"), "1")
		powerOn() // now it is known that the job's processes there have ended
		j.until("grep -q '\"took' " + j.ledger + "/step.json && ! pgrep -f '^[^ ]*lam protect' >/dev/null")
	}
}

// dependent has a job wait for one that takes several runs.
func dependent(j job) {
	j.write(batchScript{body: waitAtGate + "echo whole >result"}, "")
	j.id = j.submit("lam "+j.c.submit+" --lam-margin=592s", "")
	j.sh(fmt.Sprintf(`printf '#!/bin/sh\ncat %s/result >%[1]s/seen 2>&1\n' >next.sh`, j.dir))
	next := j.sh(j.c.submit + " -o /dev/null -e /dev/null " + fmt.Sprintf(j.c.after, j.id) + " " + j.c.input + " next.sh | " + j.c.number)
	j.interrupt("", 1)
	j.awaitGone(next)
	j.want("what the dependent job saw", j.text("seen"), "whole\n")
}

// resume continues a job on two nodes that its owner has deleted.
func resume(j job) {
	b := batchScript{body: steps(mpich) + "exit 3", nodes: 2, protects: true}
	want := j.runPlain(b)
	j.write(b, "--lam-interval=2s")
	j.id = j.submit(j.c.submit, j.options(b, 0))
	j.reach(1)
	j.await("a checkpoint", func() bool { return read(j.ledger+"/cluster/*/COMMITTED") != nil })
	j.wantOutput("lam clean --remove", "kept: job ")
	j.sh("lam vacate " + j.id)
	j.want("state", j.awaitEnd(), "STORED")
	j.sh("rm -f out err; echo edited >job.sh; lam resume " + j.id)
	j.open(1, 2)
	j.want("state", j.awaitEnd(), "STORED")
	j.want("results", j.results(j.dir), want)
	j.sh("lam clean --remove " + j.id)
	j.wantClean()
}

// TestEverySystem tells the same stories under each batch system.
func TestEverySystem(t *testing.T) {
	tier.Site(t)
	t.Parallel()
	boot := map[string]func(*testing.T) *cluster{"gridengine": newGridCluster, "pbs": newPBSCluster, "lsf": newLSFCluster}
	for _, name := range tier.Names(t, 1, "gridengine", "pbs", "lsf") {
		t.Run(name, func(t *testing.T) { boot[name](t).tellAll(t) })
	}
}

func (c *cluster) tellAll(t *testing.T) {
	stories := map[string]func(*story){
		"resume": func(s *story) { resume(job{s, c}) },
	}
	if c.after != "" {
		stories["dependent"] = func(s *story) { dependent(job{s, c}) }
	}
	stories["doctor"] = func(s *story) { proveSite(job{s, c}) }
	for name, tell := range c.more {
		stories[name] = func(s *story) { tell(job{s, c}) }
	}
	losses := map[string]func(*story){}
	for name, b := range batchScripts(c.dialect) {
		map[bool]map[string]func(*story){false: stories, true: losses}[b.losesNode][name] = func(s *story) { job{s, c}.compare(b) }
	}
	c.tell(t, stories)
	for _, name := range tier.Names(t, 1, "spare", "no-spare", "half") { // each needs the cluster for itself
		c.awaitNodes(t)
		c.tell(t, map[string]func(*story){name: losses[name]})
	}
}
