// Package handlers wires the handlers of intercepted calls together, in the init of a job's pid namespace: those below
// intercept/view, which show the job its old world, and the witness of its file journal. It also has the requests by
// which the owner of that init steers the interception. Those of the journal are in package witness.
package handlers

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"os"
	"slices"

	"github.com/lampause/lampause/engine/pid1"
	"github.com/lampause/lampause/intercept/view/pids"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/intercept"
	"github.com/lampause/lampause/intercept/netcall"
	"github.com/lampause/lampause/intercept/view/addresses"
	"github.com/lampause/lampause/intercept/view/dumpable"
	"github.com/lampause/lampause/intercept/view/exec"
	"github.com/lampause/lampause/intercept/view/ids"
	"github.com/lampause/lampause/intercept/view/stat"
	"github.com/lampause/lampause/intercept/view/times"
	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/files/unmapped"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/journal/witness"
)

// Init has the handlers of one init. Its fields are set before the first request.
type Init struct {
	// Layer has the pid1.Reaper, and knows which tracees are stopped.
	Layer intercept.Layer
	Files witness.Witness
	// Redirect, unless nil, returns the address that bind(2) or connect(2) takes in the place of at.
	Redirect func(at netip.AddrPort, connects bool) netip.AddrPort

	network    *addresses.Network // nil without ShareNetwork
	supervisor netcall.Line
	status     stat.Handler
	times      times.Handler
	pids       pids.Handler
	unmapped   bool // there is a server for package ids
}

// New returns handlers that intercept nothing yet.
func New() *Init {
	in := &Init{}
	in.Files.Layer, in.Files.Intercept = &in.Layer, in.interceptForJournal
	return in
}

// ShareNetwork has the socket calls of the processes sent to the supervisor.
func (in *Init) ShareNetwork(pod netcall.Pod, supervisor netcall.Line) {
	in.network, in.supervisor = &addresses.Network{Pod: pod}, supervisor
}

// DrawPIDs gives new processes the ids of a pids.Serve. Where no id can be chosen, the start of the first process says so.
func (in *Init) DrawPIDs(node io.ReadWriter) { _ = in.pids.Connect(node) }

// Hooks connects the handlers to pid1.Serve.
func (in *Init) Hooks() pid1.Hooks {
	return pid1.Hooks{
		Handle: in.handle, Reap: in.Layer.Reap, Intercept: in.interception, GroupStopped: in.Layer.GroupStopped,
		DrawPID: in.drawPID, ListEnded: in.pids.ListEnded,
	}
}

// drawPID gives no id of the node to a process whose forks are not intercepted: they would count on among those of other jobs.
func (in *Init) drawPID() int {
	if !in.Layer.Active() {
		return 0
	}
	return in.pids.Draw()
}

// intercept starts the layer with the handlers that the pod needs. files comes last, and may be nil. Unless that fails, it
// calls installed before the first answer.
func (in *Init) intercept(files intercept.Handler, installed func()) error {
	overrule := new(exec.Handler)
	handlers := []intercept.Handler{&in.status, &in.times, &in.pids, overrule}
	if in.network != nil {
		overrule.Link = in.network.Link
		in.network.Histories = addresses.NewHistories()
		handlers = append(handlers, in.network.Histories, in.network)
	}
	if in.Redirect != nil {
		handlers = append(handlers, addresses.Redirect(in.Redirect))
	}
	if in.unmapped {
		users := &ids.Handler{Groups: unmapped.Groups(), Record: in.Files.RecordPermissions}
		handlers, in.status.Owners = append(handlers, users), true
	}
	if os.Geteuid() != 0 { // root's processes are restored undumpable
		handlers = append(handlers, dumpable.Handler{})
	}
	if files != nil {
		handlers = append(slices.Insert(handlers, 0, in.Files.Executions()), files)
		in.status.Journal = func() stat.Journal { return in.Files.Journal().Status }
	}
	cfg := intercept.Config{Handlers: handlers, Editor: in.Files.NoteExecuted(overrule), Installed: installed, Required: in.network != nil}
	in.Files.Configure(&cfg)
	err := in.Layer.Start(cfg)
	if err == nil && in.network != nil {
		err = in.network.Connect(in.supervisor)
	}
	return err
}

// interceptWithoutJournal starts the layer, unless that was tried. Where it is forbidden, programs run without it.
func (in *Init) interceptWithoutJournal() {
	if !in.Layer.Tried() {
		_ = in.intercept(nil, func() {})
	}
}

// interception is a pid1.Interception. Where /proc does not count seccomp filters, it intercepts calls even without a
// journal: else a checkpoint would miss the program's own.
func (in *Init) interception() (first []unix.SockFilter, attach func(pid int) error) {
	if in.network != nil || in.Redirect != nil || !kernel.SeccompCount.Available() {
		in.interceptWithoutJournal()
	}
	if in.network != nil && !in.Layer.Active() { // other users could reach its ports
		return intercept.Refuse(fmt.Errorf("intercept its socket calls, which a job in a cluster needs (see lam doctor): %w", unix.EPERM))
	}
	return in.Layer.Interception()
}

// handle answers a request of this package, or an order of package witness; it is a pid1.Handler.
func (in *Init) handle(question []byte) func() ([]byte, error) {
	var q request
	if err := json.Unmarshal(question, &q); err != nil {
		return func() ([]byte, error) { return nil, err }
	}
	var r reply
	var err error
	switch q.Op {
	case opIntercept:
		err = in.prepareShow(q.Tables)
	case opWatchUDP:
		err = in.watchUDP(q.Numbers)
	case opShow, opHistories, opSwap, opTake:
		r, err = in.steer(&q)
	default:
		return in.Files.Handle(question)
	}
	if err != nil {
		r.Failure = &apierror.Error{Code: apierror.Internal, Text: err.Error()}
		if errors.Is(err, errInactive) {
			r.Failure.Code = apierror.Impossible
		}
	}
	return func() ([]byte, error) { return json.Marshal(r) }
}

// interceptForJournal is witness.Witness.Intercept. Ids and addresses are translated even without a journal.
func (in *Init) interceptForJournal(files intercept.Handler, installed func()) error {
	if in.unmapped = unmapped.Served(); files == nil && !in.unmapped && in.Redirect == nil {
		return nil
	}
	return in.intercept(files, installed)
}

var errInactive = errors.New("no calls are intercepted")

// steer carries out a request that needs intercepted calls.
func (in *Init) steer(q *request) (r reply, err error) {
	switch {
	case !in.Layer.Active(), q.Op == opHistories && in.network == nil:
		err = errInactive
	case q.Op == opShow:
		in.show(q.Tables)
		r.Outdated, r.Filters = in.Layer.Outdated(), in.Layer.Plan(nil)
	case q.Op == opHistories:
		r.Histories = in.network.Histories.Fetch(q.Sockets)
	case q.Op == opSwap:
		r.Swapped, err = in.Layer.Swap()
	case q.Op == opTake:
		err = in.Layer.Take(q.Listeners)
	}
	return r, err
}

func (in *Init) prepareShow(t Tables) error {
	if in.interceptWithoutJournal(); !in.Layer.Active() {
		return nil
	}
	in.show(t)
	return in.Layer.Renew()
}

func (in *Init) show(t Tables) {
	if !in.Files.IsOpen() { // only the handler of files notices user namespaces
		in.Layer.AssumeMixed()
	}
	in.status.Show(t.Files)
	in.times.Show(t.Times)
	in.pids.Inherit(t.PIDs)
}

func (in *Init) watchUDP(numbers []int) error {
	if in.network == nil {
		return nil
	}
	in.network.WatchUDP(numbers)
	return in.Layer.Renew()
}
