package hosts

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"os/signal"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/internal/api/paths"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal/trial"
	"github.com/lampause/lampause/lamd/boot/local"
	"github.com/lampause/lampause/lamd/boot/logind"
	"github.com/lampause/lampause/lamd/doctor"
	"github.com/lampause/lampause/mpi/fabriccheck"
)

// AgentMain is `lamd agent`, which the booting command runs on each host through the
// launcher. It answers requests until it is told to keep the node that it started, or until
// its input ends, in which case it undoes all that it did.
func AgentMain(ctx context.Context, args []string, in io.Reader, out io.Writer, version string) int {
	if len(args) == 2 && args[0] == stageOf {
		return examineStage(ctx, args[1], in, out)
	}
	if at := slices.Index(args, connectBack); at >= 0 {
		c, err := dialCaller(ctx, args[at+1:])
		if err != nil {
			fmt.Fprintln(out, "lamd:", err) // standard error may lead nowhere
			return job.ExitNoNodes
		}
		defer func() { _ = c.Close() }()
		in, out = c, c
	}
	return converse(ctx, args, in, out, version)
}

func converse(ctx context.Context, args []string, in io.Reader, out io.Writer, version string) int {
	a := &agent{version: version, shipped: slices.Contains(args, Shipped), told: make(chan os.Signal, 1)}
	defer a.undo()
	requests := read(ctx, in)
	look := time.NewTicker(lookEvery)
	defer look.Stop()
	for {
		var r request
		select {
		case <-a.told:
			a.leaving = true
			_ = json.NewEncoder(out).Encode(answer{Lam: Protocol, Told: true}) // the caller may be gone
		case <-look.C:
			if a.succeed(ctx) {
				return 0
			}
		case next, more := <-requests:
			if next.Do == doEnd {
				_ = json.NewEncoder(out).Encode(answer{Lam: Protocol}) // the caller may be gone

				return 0 // or the accounting of a batch system shows a step that failed
			}
			if next.Do == doFail && a.host != nil {
				_ = a.host.Kill(ctx) // the caller sees whether the node is lost

				return 0 // some batch systems end a job with a task that has failed
			}
			if !more && a.heir == nil {
				return job.ExitInternal
			}
			if !more {
				requests, a.cut = nil, time.Now()
			}
			r, a.idleLooks = next, 0
		}
		if a.leaving {
			look.Reset(pollEvery)
		}
		if r.Do == "" {
			continue
		}
		reply, err := a.do(ctx, r)
		w := answer{Lam: Protocol}
		if err != nil {
			w.Error = apierror.Of(err)
		} else if w.Out, err = json.Marshal(reply); err != nil {
			w.Error = apierror.Of(err)
		}
		if err := json.NewEncoder(out).Encode(w); err != nil {
			return job.ExitInternal
		}
		if r.Do == doKeep && w.Error == nil {
			return 0
		}
	}
}

// read passes requests on until there are no more.
func read(ctx context.Context, in io.Reader) <-chan request {
	all := make(chan request)
	go func() {
		defer close(all)
		for from := json.NewDecoder(in); ; {
			var r request
			if err := from.Decode(&r); err != nil {
				return
			}
			select {
			case all <- r:
			case <-ctx.Done():
				return
			}
		}
	}()
	return all
}

// Shipped tells an agent that its program was copied to the host for this cluster.
const Shipped = "--shipped"

// agent is the state of one conversation.
type agent struct {
	version string
	shipped bool           // and no node has the program yet
	dirs    paths.Dirs     // as look has chosen them
	ports   *ports         // nil: not listening yet
	host    *local.Host    // nil: not started, or to be kept
	told    chan os.Signal // signals to end, while the agent holds a node

	heir     *Heir     // nil: the node ends with the conversation
	cut      time.Time // when the conversation broke off, if it did
	leaving  bool      // the batch system wants the node to end
	askedWhy bool

	unanswered int      // questions in a row that the cluster has not answered
	idleLooks  int      // since the last request
	stalled    []string // as in lookOrder
	rota       rota

	trial  trial.Host
	fabric fabriccheck.End
}

func (a *agent) undo() {
	_ = a.trial.Close() // the caller is gone
	a.fabric.Close()
	if a.host != nil {
		a.host.Undo()
	}
	a.ports.close()
	if exe, err := os.Executable(); err == nil && a.shipped {
		_ = os.RemoveAll(filepath.Dir(exe))
	}
}

// do carries out one request.
func (a *agent) do(ctx context.Context, r request) (any, error) {
	switch r.Do {
	case doLook:
		return with(r, func(o lookOrder) (Facts, error) { a.stalled, a.rota = o.Stalled, o.Rota; return a.look(ctx, o) })
	case doExamine:
		return with(r, func(o examineOrder) ([]doctor.Result, error) { return examineHere(ctx, o), nil })
	case doTry:
		return with(r, func(o trial.Order) (trial.Answer, error) { return a.trial.Do(ctx, o) })
	case doFabric:
		return with(r, func(o fabriccheck.Order) (fabriccheck.Answer, error) { return a.fabric.Do(ctx, o), nil })
	case doListen:
		return with(r, func(o listenOrder) (_ struct{}, err error) {
			a.ports.close() // of a network that did not connect all hosts
			a.ports, err = listen(ctx, o)
			return struct{}{}, err
		})
	case doReach:
		return with(r, func(o reachOrder) ([]unreached, error) { return reach(ctx, o), nil })
	case doMeasure:
		return with(r, func(to netip.AddrPort) (job.Speed, error) { return measure(ctx, to) })
	case doStart:
		return with(r, func(c local.HostConfig) (job.Boot, error) {
			if a.ports != nil {
				a.ports.handOver()
			}
			var err error
			if c.Held {
				signal.Notify(a.told, unix.SIGTERM)
				// These go to all steps of a job, and are meant for its programs.
				signal.Notify(make(chan os.Signal, 1), unix.SIGHUP, unix.SIGINT, unix.SIGQUIT)
			}
			if a.host, err = local.StartHost(ctx, c); err != nil {
				return 0, err
			}
			return a.host.Boot(), nil
		})
	case doNodes:
		return a.nodes(ctx)
	case doDrain:
		return with(r, func(o drainOrder) ([]control.Node, error) { return o.run(ctx) })
	case doHalt:
		return with(r, func(o haltOrder) (*local.Halted, error) { return local.Halt(ctx, o.Dirs, o.Purge) })
	case doHeir:
		return with(r, func(h Heir) (struct{}, error) { a.heir = &h; return struct{}{}, nil })
	case doKeep:
		if a.host == nil {
			return nil, apierror.New(apierror.Malformed, "no node was started")
		}
		err := a.host.Keep()
		a.host, a.shipped = nil, false
		return struct{}{}, err
	}
	return nil, apierror.New(apierror.Malformed, "request %q is not known here", r.Do)
}

// with decodes the argument of a request.
func with[In, Out any](r request, do func(In) (Out, error)) (any, error) {
	var in In
	if err := json.Unmarshal(r.With, &in); err != nil {
		return nil, apierror.New(apierror.Malformed, "request %s: %w", r.Do, err)
	}
	return do(in)
}

func thisMachine() (Machine, error) {
	name, err := os.Hostname()
	if err != nil {
		return Machine{}, err
	}
	boot, err := local.BootID()
	return Machine{name, boot}, err
}

// look describes the host.
func (a *agent) look(ctx context.Context, o lookOrder) (Facts, error) {
	f := Facts{Version: a.version, UID: os.Geteuid(), ClockMS: time.Now().UnixMilli(), Cores: runtime.NumCPU()}
	var err error
	if f.Machine, err = thisMachine(); err != nil {
		return f, err
	}
	if f.Lamd, err = os.Executable(); err != nil {
		return f, err
	}
	f.Kernel = kernel.Release()
	here, err := image.LocalHost()
	if err != nil {
		return f, err
	}
	if err := kernel.CanCheckpoint(); err != nil {
		return f, apierror.New(apierror.Refused, "cannot protect jobs: %w", err).WithExit(job.ExitConfig)
	}
	if err := logind.Outlive(ctx); err != nil { // this session ends with the booting command
		return f, apierror.New(apierror.Refused, "%w", err).WithExit(job.ExitPermission)
	}
	f.Offers, f.RDMA = here.Offers(), fabriccheck.RDMA()
	if f.Links, err = links(); err != nil {
		return f, err
	}
	if err := f.place(o); err != nil {
		return f, err
	}
	a.dirs, f.Cluster = f.Dirs, local.Belongs(f.Dirs)
	return f, nil
}

// links lists the addresses of this host.
func links() ([]Link, error) {
	all, err := net.Interfaces()
	if err != nil {
		return nil, err
	}
	var out []Link
	for _, l := range all {
		if l.Flags&net.FlagUp == 0 || l.Flags&net.FlagLoopback != 0 {
			continue
		}
		addrs, err := l.Addrs()
		if err != nil {
			continue // went away between the two calls
		}
		mbits := 0 // links that do not report a speed have -1, or no file
		if raw, err := os.ReadFile("/sys/class/net/" + l.Name + "/speed"); err == nil {
			if n, err := strconv.Atoi(strings.TrimSpace(string(raw))); err == nil && n > 0 {
				mbits = n
			}
		}
		for _, a := range addrs {
			if p, err := netip.ParsePrefix(a.String()); err == nil {
				out = append(out, Link{Name: l.Name, Prefix: p, Mbits: mbits})
			}
		}
	}
	return out, nil
}

// nodes lists the cluster as the daemon of this host sees it.
func (a *agent) nodes(ctx context.Context) ([]control.Node, error) {
	if a.host == nil {
		return nil, apierror.New(apierror.Malformed, "no node was started")
	}
	return a.host.Nodes(ctx)
}
