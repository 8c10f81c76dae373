package witness

import (
	"errors"
	"fmt"
	"os"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/intercept"
	"github.com/lampause/lampause/intercept/netcall"
	"github.com/lampause/lampause/intercept/view/addresses"
	"github.com/lampause/lampause/intercept/view/dumpable"
	"github.com/lampause/lampause/intercept/view/exec"
	"github.com/lampause/lampause/intercept/view/ids"
	"github.com/lampause/lampause/internal/files/fileid"
	"github.com/lampause/lampause/internal/files/unmapped"
	"github.com/lampause/lampause/internal/kernel"
)

// ShareNetwork has the socket calls of the processes sent to the supervisor. It precedes Open.
func ShareNetwork(w *Witness, pod netcall.Pod, supervisor netcall.Line) {
	w.network = socketCalls{&addresses.Network{Pod: pod}, supervisor}
}

// socketCalls is what ShareNetwork has set.
type socketCalls struct {
	handler   *addresses.Network
	inherited netcall.Line
}

// intercept starts the layer with the handlers that the pod needs. files comes last, and may be nil. Unless that fails, it
// calls installed before the first answer.
func (w *Witness) intercept(files intercept.Handler, installed func()) error {
	overrule := new(exec.Handler)
	handlers := []intercept.Handler{&w.status, overrule}
	if w.network.handler != nil {
		overrule.Link = w.network.handler.Link
		w.network.handler.Histories = addresses.NewHistories()
		handlers = append(handlers, w.network.handler.Histories, w.network.handler)
	}
	if w.Redirect != nil {
		handlers = append(handlers, addresses.Redirect(w.Redirect))
	}
	if w.unmapped {
		users := &ids.Handler{Groups: unmapped.Groups(), Record: w.recordPermissions}
		handlers, w.status.Owners = append(handlers, users), users.HasSecondGroup()
	}
	if os.Geteuid() != 0 { // root's processes are restored undumpable
		handlers = append(handlers, dumpable.Handler{})
	}
	if files != nil {
		handlers = append(handlers, files)
	}
	err := w.layer.Start(intercept.Config{
		Handlers: handlers, Editor: overrule, Watch: seenRules, Installed: installed, NewCall: w.pending.finish, Required: w.network.handler != nil,
		Report: func(err error) { w.outside.add(&w.outside.unseen, err.Error()) },
	})
	if err == nil && w.network.handler != nil {
		err = w.network.handler.Connect(w.network.inherited)
	}
	return err
}

// Interception is the pid1.Interception of the witness. Where /proc does not count seccomp filters, it intercepts calls
// even without a journal: else a checkpoint would miss the program's own.
func (w *Witness) Interception() (first []unix.SockFilter, attach func(pid int) error) {
	if !w.layer.Tried() && (w.network.handler != nil || w.Redirect != nil || !kernel.SeccompCount.Available()) {
		_ = w.intercept(nil, func() {}) // where that is forbidden, so are the program's filters
	}
	if w.network.handler != nil && !w.layer.Active() { // other users could reach its ports
		return intercept.Refuse(fmt.Errorf("intercept its socket calls, which a job in a cluster needs (see lam doctor): %w", unix.EPERM))
	}
	return w.layer.Interception()
}

// Reap returns the next child of init that has ended; it is a pid1.Reaper.
func (w *Witness) Reap() (pid int, status unix.WaitStatus, err error) { return w.layer.Reap() }

// GroupStopped reports whether a process that init traces is stopped as by SIGSTOP.
func (w *Witness) GroupStopped(pid int) bool { return w.layer.GroupStopped(pid) }

// prepareShow carries out Intercept.
func (w *Witness) prepareShow(t *fileid.Table) error {
	if !w.layer.Tried() {
		_ = w.intercept(nil, func() {}) // Show reports that
	}
	if t == nil || !w.layer.Active() {
		return nil
	}
	_, err := w.show(t)
	return errors.Join(err, w.layer.Renew())
}

// watchUDP carries out WatchUDP.
func watchUDP(w *Witness, numbers []int) error {
	if w.network.handler == nil {
		return nil
	}
	w.network.handler.WatchUDP(numbers)
	return w.layer.Renew()
}

// show carries out Show.
func (w *Witness) show(t *fileid.Table) (Answer, error) {
	if !w.layer.Active() {
		return Answer{}, fmt.Errorf("%w: no calls are intercepted", ErrNone)
	}
	if w.files == nil { // only the handler of files notices user namespaces
		w.layer.AssumeMixed()
	}
	w.status.Show(t)
	return Answer{Unwatched: w.layer.Outdated(), Filters: w.layer.Plan(nil)}, nil
}
