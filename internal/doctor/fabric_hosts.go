package doctor

import (
	"bufio"
	"cmp"
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/host/companion"
)

// CheckFabricHosts is the check of FabricBetween.
const CheckFabricHosts = "RDMA between hosts"

const cureFabricHosts = "--fabric rdma would fall back to TCP between these hosts. Their ports must be in one network and partition: " +
	"choose them with LAM_FABRIC_DEVICE and LAM_FABRIC_PKEY. For RoCE, also check the GID and LAM_FABRIC_TRAFFIC_CLASS"

// FabricOrder is a step of companion.FabricCheck --peer.
type FabricOrder struct {
	Start    bool     `json:"start,omitempty"`    // a new process
	Settings []string `json:"settings,omitempty"` // its variables, which a remote shell does not pass on
	Line     string   `json:"line,omitempty"`     // else: input for the process
}

// FabricAnswer is the outcome of a step.
type FabricAnswer struct {
	Line    string `json:"line,omitempty"`
	Problem string `json:"problem,omitempty"`
	Absent  bool   `json:"absent,omitempty"` // the host has no device, or cannot try one
}

// FabricEnd is a host's end of a connection. The zero value is ready.
type FabricEnd struct {
	cmd *exec.Cmd
	in  io.Writer
	out *bufio.Reader
}

// Do carries out a step. The process ends after a problem, at the next start or at Close.
func (e *FabricEnd) Do(ctx context.Context, o FabricOrder) FabricAnswer {
	switch {
	case o.Start:
		e.Close()
		program, err := companion.Find(companion.FabricCheck)
		if err == nil {
			err = e.start(ctx, program, o.Settings)
		}
		if err != nil { // the host's own checks say why
			return FabricAnswer{Problem: err.Error(), Absent: true}
		}
	case e.cmd == nil:
		return FabricAnswer{Problem: "the check has not been started"}
	default:
		_, _ = fmt.Fprintln(e.in, o.Line) // if it has ended, its output says why
	}
	cmd := e.cmd
	defer time.AfterFunc(fabricMax, func() { _ = cmd.Process.Kill() }).Stop()
	var said []string
	for {
		line, err := e.out.ReadString('\n')
		if rest, ok := strings.CutPrefix(line, "ok "); ok {
			return FabricAnswer{Line: strings.TrimSpace(rest)}
		}
		if said = append(said, strings.Fields(line)...); err != nil {
			break
		}
	}
	e.Close()
	return FabricAnswer{Problem: cmp.Or(strings.Join(said, " "), cmd.ProcessState.String()), Absent: cmd.ProcessState.ExitCode() == noDevice}
}

// start runs the program in a network namespace of its own, as ranks are.
func (e *FabricEnd) start(ctx context.Context, program string, settings []string) error {
	cmd := exec.CommandContext(ctx, program, "--peer")
	cmd.Env = append(os.Environ(), settings...)
	cmd.SysProcAttr = inUserNamespace(unix.CLONE_NEWNET, os.Geteuid(), os.Getegid())
	in, err := cmd.StdinPipe()
	if err != nil {
		return err
	}
	out, err := cmd.StdoutPipe()
	if err != nil {
		return err
	}
	cmd.Stderr = cmd.Stdout
	if err := cmd.Start(); err != nil {
		return err
	}
	*e = FabricEnd{cmd, in, bufio.NewReader(out)}
	return nil
}

// Close ends the process, if there is one.
func (e *FabricEnd) Close() {
	if e.cmd != nil {
		_ = e.cmd.Process.Kill() // it may have ended
		_ = e.cmd.Wait()
		*e = FabricEnd{}
	}
}

// FabricHost is the way to the FabricEnd of a host.
type FabricHost struct {
	Name string
	Do   func(context.Context, FabricOrder) FabricAnswer
}

// FabricBetween sends data over RDMA between each host and the next. It returns a warning for each pair that fails,
// or else one result; none if no host has a device.
func FabricBetween(ctx context.Context, hosts []FabricHost, settings []string) []Result {
	if len(hosts) < 2 {
		return nil
	}
	pairs := make([]fabricPair, len(hosts)-1)
	for first := range 2 { // a host has one end at a time
		var wg sync.WaitGroup
		for i := first; i < len(pairs); i += 2 {
			pairs[i].hosts = hosts[i : i+2]
			wg.Go(func() { pairs[i].try(ctx, settings) })
		}
		wg.Wait()
	}
	var all []Result
	absent := true
	for _, p := range pairs {
		absent = absent && p.last[0].Absent && p.last[1].Absent
		if p.failed() {
			all = append(all, Result{Check: CheckFabricHosts, Status: Warn, Detail: p.end(0) + "; " + p.end(1), Cure: cureFabricHosts})
		}
	}
	switch {
	case absent:
		return nil
	case len(all) > 0:
		return all
	}
	detail := fmt.Sprintf("%s and %s exchange data", hosts[0].Name, hosts[1].Name)
	if len(hosts) > 2 {
		detail = fmt.Sprintf("each of %d hosts exchanges data with the next", len(hosts))
	}
	return []Result{{Check: CheckFabricHosts, Status: OK, Detail: detail}}
}

// fabricPair is a connection between two hosts.
type fabricPair struct {
	hosts []FabricHost
	ports [2]string
	last  [2]FabricAnswer
}

func (p *fabricPair) try(ctx context.Context, settings []string) {
	start := FabricOrder{Start: true, Settings: settings}
	p.step(ctx, start, start)
	var addresses [2]string
	for i, a := range p.last {
		addresses[i], p.ports[i], _ = strings.Cut(a.Line, " ")
	}
	p.step(ctx, FabricOrder{Line: addresses[1]}, FabricOrder{Line: addresses[0]})
	p.step(ctx, FabricOrder{}, FabricOrder{})
}

// step gives both ends their orders at once, unless an earlier step has failed.
func (p *fabricPair) step(ctx context.Context, orders ...FabricOrder) {
	if p.failed() {
		return
	}
	var wg sync.WaitGroup
	for i, h := range p.hosts {
		wg.Go(func() { p.last[i] = h.Do(ctx, orders[i]) })
	}
	wg.Wait()
}

func (p *fabricPair) failed() bool { return p.last[0].Problem != "" || p.last[1].Problem != "" }

// end describes a host's port and problem.
func (p *fabricPair) end(i int) string {
	text := p.hosts[i].Name
	if p.ports[i] != "" {
		text += " with " + p.ports[i]
	}
	if p.last[i].Problem != "" {
		text += ": " + p.last[i].Problem
	}
	return text
}
