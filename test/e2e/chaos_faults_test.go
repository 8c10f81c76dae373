package e2e

import (
	"bytes"
	"cmp"
	"debug/elf"
	"debug/gosym"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/test/chaos"
	"github.com/lampause/lampause/test/progtest"
	"github.com/lampause/lampause/test/tier"
)

// deal begins and ends the faults of a blow, each at its moment; false when the job has ended.
func (r *round) deal(b chaos.Blow) bool {
	d, nodes := r.job(r.id), r.living()
	if d.State.Final() {
		return false
	}
	type step struct {
		at time.Duration
		do func()
	}
	var steps []step
	for _, f := range b.Faults {
		node := r.aim(f.Target, d, nodes)
		var undo func()
		heal := func() {
			if do := undo; do != nil {
				undo = nil
				do()
			}
		}
		defer heal() // when another one fails the test
		steps = append(steps, step{f.At + f.Lasts, heal}, step{f.At, func() {
			at := time.Now()
			if !r.client.ended() {
				undo = r.inflict(f, node)
			}
			r.t.Logf("%s %s: %v: hit %v", at.UTC().Format("15:04:05.000"), node, f, undo != nil)
			if undo != nil {
				r.Faults = append(r.Faults, f)
			}
		}})
	}
	slices.SortStableFunc(steps, func(a, b step) int { return cmp.Compare(a.at, b.at) })
	began := time.Now()
	for _, s := range steps {
		time.Sleep(s.at - time.Since(began))
		s.do()
	}
	return true
}

// living returns the nodes that are alive; none while there is no leader.
func (c *cluster) living() (nodes []control.Node) {
	out, err := c.command(20*time.Second, "lam", "nodes", "-o", "json").Output()
	if err != nil {
		return nil
	}
	if err := json.Unmarshal(out, &nodes); err != nil {
		c.t.Fatal(err)
	}
	return slices.DeleteFunc(nodes, func(n control.Node) bool { return n.Old || n.State != "alive" })
}

// node names a node by its number, which goes round.
func (r *round) node(i int) job.NodeID { return job.NodeID(fmt.Sprint("n", 1+i%r.Plan.Nodes())) }

func (r *round) nodes() (all []job.NodeID) {
	for i := range r.Plan.Nodes() {
		all = append(all, r.node(i))
	}
	return all
}

// aim finds the node that has a role now. Where none has it, any will do.
func (r *round) aim(t chaos.Target, d control.JobDetail, nodes []control.Node) job.NodeID {
	switch leader := slices.IndexFunc(nodes, func(n control.Node) bool { return n.Raft == "leader" }); {
	case t.Role == "":
		return ""
	case t.Role == chaos.Leader && leader >= 0:
		return nodes[leader].Node
	case t.Role == chaos.Host && len(d.Placement) > 0:
		return d.Placement[t.Index].Node
	case t.Role == chaos.Holder && len(d.Epochs) > 0:
		for _, n := range d.Epochs[len(d.Epochs)-1].Replicas[fmt.Sprint(t.Index)] {
			if n != d.Placement[t.Index].Node {
				return n
			}
		}
	}
	return r.node(t.Index)
}

// inflict begins a fault and returns what ends it; nil when there was nothing to hit, or when
// that takes root.
func (r *round) inflict(f chaos.Fault, node job.NodeID) (heal func()) {
	it := []job.NodeID{node}
	next := r.node(slices.Index(r.nodes(), node) + 1)
	switch f.Kind {
	case chaos.Power:
		return r.powerOff(node)
	case chaos.Kill:
		return hit(r.processes(node, f.Process), f.Choice, syscall.SIGKILL)
	case chaos.Stop:
		return hit(r.processes(node, f.Process), f.Choice, syscall.SIGSTOP)
	case chaos.StopClient:
		return hit([]int{r.client.cmd.Process.Pid}, 0, syscall.SIGSTOP)
	case chaos.KillClient:
		return r.killClient()
	case chaos.Cut:
		return r.part(it)
	case chaos.Split:
		return r.part(append(it, next))
	case chaos.Mute:
		return r.drop(it, r.nodes())
	case chaos.Deaf:
		return r.drop(r.nodes(), it)
	case chaos.OneWay:
		return r.drop(it, []job.NodeID{next})
	case chaos.Outage:
		r.network(false)
		return func() { r.network(true) }
	case chaos.Sleep:
		return r.sleep(node)
	case chaos.SleepAll:
		return r.sleep(r.nodes()...)
	case chaos.ClockJumps:
		return r.jump(node, int32(f.Choice))
	case chaos.Drain:
		return r.drain(node)
	case chaos.Damage:
		return r.damage(node, f.Choice)
	}
	return r.failDisk(node, f.Kind)
}

// drain has the ranks leave a node, and later takes the node back. The command is not waited for: what it
// says depends on the faults.
func (r *round) drain(node job.NodeID) func() {
	asking := r.startCommand(time.Hour, "lam", "drain", string(node))
	return func() {
		_, _ = asking.cmd.Process.Kill(), <-asking.done // it may have ended
		r.await(patience, "the end of a drain", func() bool {
			return r.command(20*time.Second, "lam", "drain", "--off", string(node)).Run() == nil
		})
	}
}

// family returns a process and all below it, parents first; nothing of 0.
func family(pid int) []int {
	if pid == 0 {
		return nil
	}
	all := []int{pid}
	for _, child := range children(pid) {
		all = append(all, family(child)...)
	}
	return all
}

func children(pid int) (all []int) {
	lists, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/children", pid))
	for _, list := range lists {
		b, _ := os.ReadFile(list) // nothing: it has ended
		for f := range strings.FieldsSeq(string(b)) {
			if child, err := strconv.Atoi(f); err == nil {
				all = append(all, child)
			}
		}
	}
	return all
}

// processes lists those of a kind on a node.
func (c *cluster) processes(node job.NodeID, kind chaos.Process) (pids []int) {
	words := map[chaos.Process][]string{
		chaos.Daemon: {"run"}, chaos.Supervisor: {"pod"}, chaos.PodInit: {"podinit"}, chaos.Rank: {"podinit"}, chaos.Carrier: {"switch", "gate"},
	}[kind]
	for _, pid := range family(c.initPID(node)) {
		line, _ := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", pid)) // nothing: it has ended
		switch args := strings.Split(string(line), "\x00"); {
		case len(args) < 2 || !slices.Contains(words, args[1]):
		case kind == chaos.Rank:
			pids = append(pids, children(pid)...)
		default:
			pids = append(pids, pid)
		}
	}
	return pids
}

// hit sends one of some processes a signal, and returns what lets it go on, if it lives.
func hit(pids []int, choice int, sig syscall.Signal) func() {
	if len(pids) == 0 {
		return nil
	}
	p, err := os.FindProcess(pids[choice%len(pids)]) // by a pidfd: its number may be another's later
	if err != nil || p.Signal(sig) != nil {
		return nil
	}
	return func() { _, _ = p.Signal(syscall.SIGCONT), p.Release() }
}

// killClient kills mpirun. Its user comes back with lam attach, which has to print all again.
func (r *round) killClient() func() {
	if r.client.cmd.Process.Kill() != nil {
		return nil
	}
	<-r.client.done
	r.client = r.startCommand(time.Hour, "lam", "attach", "--from-start", r.id.String())
	return func() {}
}

// part cuts some nodes off from all others.
func (r *round) part(side []job.NodeID) func() {
	others := slices.DeleteFunc(r.nodes(), func(n job.NodeID) bool { return slices.Contains(side, n) })
	there, back := r.drop(side, others), r.drop(others, side)
	return func() { there(); back() }
}

// drop has the packets of some nodes to some others vanish without a word: they go to a
// hardware address that nobody has.
func (r *round) drop(from, to []job.NodeID) func() {
	tell := func(format string) {
		var script strings.Builder
		for _, n := range to {
			fmt.Fprintf(&script, format, r.machine(n).Addr)
		}
		for _, n := range from {
			pid := r.initPID(n)
			if pid == 0 {
				continue
			}
			cmd := r.command(20*time.Second, "/usr/bin/nsenter", "-t", strconv.Itoa(pid), "-U", "--preserve-credentials", "-n", "ip", "-batch", "-")
			cmd.Stdin = strings.NewReader(script.String())
			if out, err := cmd.CombinedOutput(); err != nil {
				r.t.Fatalf("%s: %s%v: %s", n, script.String(), err, out)
			}
		}
	}
	const astray = "neigh replace %[1]s dev eth0 lladdr 02:00:00:00:00:01 nud permanent\n"
	tell(astray)
	return func() { tell(astray + "neigh del %[1]s dev eth0\n") } // a node that was revived has none to delete
}

// sleep freezes all processes of some nodes, which do not notice but by their clocks. The
// kernel goes on answering for them.
func (r *round) sleep(nodes ...job.NodeID) func() {
	group, err := newCgroup()
	if err != nil {
		progtest.SkipPart(r.t, "frozen nodes", "no control group: "+err.Error())
		return nil
	}
	write := func(file string, n int) error { return os.WriteFile(file, []byte(strconv.Itoa(n)), 0) }
	err = write(group+"/cgroup.freeze", 1)
	for range 2 { // the second time, the children that were born meanwhile
		for _, node := range nodes {
			for _, pid := range family(r.initPID(node)) {
				_ = write(group+"/cgroup.procs", pid) // it may have ended
			}
		}
	}
	return func() {
		err = errors.Join(err, write(group+"/cgroup.freeze", 0))
		gone := eventually(patience, func() bool {
			pids, _ := os.ReadFile(group + "/cgroup.procs")
			for pid := range strings.FieldsSeq(string(pids)) {
				_ = os.WriteFile(filepath.Dir(group)+"/cgroup.procs", []byte(pid), 0) // likewise
			}
			return os.Remove(group) == nil
		})
		if err != nil || !gone {
			r.t.Errorf("%s: removed %v: %v", group, gone, err)
		}
	}
}

// newCgroup makes a control group below our own.
func newCgroup() (string, error) {
	own, err := os.ReadFile("/proc/self/cgroup")
	_, path, _ := strings.Cut(string(own), "0::")
	for _, root := range []string{"/sys/fs/cgroup", "/sys/fs/cgroup/unified"} {
		if _, err = os.Stat(root + "/cgroup.controllers"); err == nil {
			return os.MkdirTemp(root+strings.TrimSpace(path), "lam-chaos-")
		}
	}
	return "", err
}

// jump sets the wall clock of a node's daemon and supervisors wrong, and later right again.
func (r *round) jump(node job.NodeID, seconds int32) func() {
	var memories []*os.File // which stay those of these processes
	for _, pid := range append(r.processes(node, chaos.Daemon), r.processes(node, chaos.Supervisor)...) {
		if mem, err := os.OpenFile(fmt.Sprintf("/proc/%d/mem", pid), os.O_WRONLY, 0); err == nil {
			memories = append(memories, mem)
		}
	}
	set := func(seconds int32) (n int) {
		for _, mem := range memories {
			if err := shiftClock(r.bins+"/lamd", mem, seconds); err != nil {
				r.t.Logf("clock of %s: %v", mem.Name(), err) // it may have ended
				continue
			}
			n++
		}
		return n
	}
	heal := func() {
		set(0)
		for _, mem := range memories {
			_ = mem.Close() // nothing is buffered
		}
	}
	if set(seconds) == 0 {
		heal()
		return nil
	}
	return heal
}

// shiftClock adds seconds to what a running program of Go reads as CLOCK_REALTIME, which no
// namespace can do. Go calls clock_gettime through a variable; that is pointed at a few
// instructions, which take the place of the build's id among the program's code.
func shiftClock(program string, mem *os.File, seconds int32) error {
	exe, err := elf.Open(program)
	if err != nil {
		return err
	}
	defer func() { _ = exe.Close() }() // read only
	pointer, err := findClockPointer(exe)
	room := exe.Section(".note.go.buildid")
	if err != nil || room == nil || exe.Type != elf.ET_EXEC {
		return errors.Join(err, errors.New("not built as expected"))
	}
	code := slices.Concat(
		[]byte{0xb8, syscall.SYS_CLOCK_GETTIME, 0, 0, 0, 0x0f, 0x05},                // mov eax, ...; syscall
		[]byte{0x85, 0xff, 0x75, 7},                                                 // test edi, edi; jnz to the end
		binary.LittleEndian.AppendUint32([]byte{0x48, 0x81, 0x06}, uint32(seconds)), // add qword [rsi], ...
		[]byte{0xc3}) // ret
	if _, err := mem.WriteAt(code, int64(room.Addr)); err != nil {
		return err
	}
	_, err = mem.WriteAt(binary.LittleEndian.AppendUint64(nil, room.Addr), pointer)
	return err
}

// findClockPointer returns the address of runtime.vdsoClockgettimeSym. The programs are stripped, so it is
// taken from the instruction of time.now that loads it.
func findClockPointer(exe *elf.File) (int64, error) {
	text, lines := exe.Section(".text"), exe.Section(".gopclntab")
	if text == nil || lines == nil {
		return 0, errors.New("not a program of Go")
	}
	data, err := lines.Data()
	if err != nil {
		return 0, err
	}
	table, err := gosym.NewTable(nil, gosym.NewLineTable(data, text.Addr))
	if err != nil {
		return 0, err
	}
	now := table.LookupFunc("time.now")
	if now == nil {
		return 0, errors.New("no function time.now")
	}
	code := make([]byte, now.End-now.Entry)
	if _, err := text.ReadAt(code, int64(now.Entry-text.Addr)); err != nil {
		return 0, err
	}
	const operand = 4
	_, rest, _ := bytes.Cut(code, []byte{0x48, 0x8b, 0x05}) // mov rax, [rip+...]
	if len(rest) < operand {
		return 0, errors.New("time.now loads no variable")
	}
	next := int64(now.End) - int64(len(rest)) + operand
	return next + int64(int32(binary.LittleEndian.Uint32(rest))), nil
}

// A jump of the clock is one that the daemon sees: it dates a job by it.
func TestClockJumps(t *testing.T) {
	tier.Cluster(t)
	asOneUser(t, func(t *testing.T, u user) {
		const day = 24 * time.Hour
		r := &round{cluster: boot(t, u, 1, 0)}
		heal := r.jump("n1", int32(-10*day/time.Second))
		if heal == nil {
			t.Skip("the memory of the daemon cannot be written here")
		}
		r.mpirun(time.Minute, "/bin/true")
		heal()
		r.mpirun(time.Minute, "/bin/true")
		if first, second := r.job(1).Submitted, r.job(2).Submitted; second.Sub(first).Round(day) != 10*day || time.Since(second).Round(day) != 0 {
			t.Errorf("the jobs were submitted at %v and %v", first, second)
		}
	})
}
