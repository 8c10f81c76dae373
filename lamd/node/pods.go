package node

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/rs/zerolog"
	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/internal/base/meter"
	"github.com/lampause/lampause/internal/base/progress"
	"github.com/lampause/lampause/internal/base/statefile"
	"github.com/lampause/lampause/internal/base/version"
	"github.com/lampause/lampause/internal/base/wait"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/internal/keylock"
	"github.com/lampause/lampause/lamd/internal/leftover"
	"github.com/lampause/lampause/lamd/peer/nodeapi"
)

// Bounds of work on local pods. Those of a start count the time without progress.
const (
	startMax = nodeapi.PodUpMax + 2*nodeapi.PodGoneMax
	pollPod  = 5 * time.Millisecond
	specFile = "spec.json"
)

// Starter forks the supervisor of the pod directory dir, detached: it
// outlives this daemon.
type Starter interface {
	Start(ctx context.Context, dir string) error
}

// pods manages the supervisors of this node. Safe for concurrent use.
type pods struct {
	dir     string
	starter Starter
	log     zerolog.Logger
	onUp    func(*localPod) // called once per pod that is up, also when adopted

	unsettled *Unsettled
	boot      job.Boot // of the node, for that list

	board    *meter.Board  // gets the progress of starts; may be nil
	starting atomic.Uint64 // rises as supervisors start ranks

	// busy is held, per pod, while it is started, met or ended: a repeated start must
	// not build a second one, and an end must not be reported while one is being built.
	busy keylock.Locks[job.PodID]

	mu       sync.Mutex // guards all below
	all      map[job.PodID]*localPod
	standbys map[job.PodID]*localPod // see standby.go
	// over holds the incarnation up to which the builds of a pod ended here: a start
	// that comes late must not bring one back.
	over map[job.PodID]job.Incarnation

	// untold has the failedStart of a pod, by its id, until a request has waited for it. A repetition would
	// otherwise begin anew, and time out again before it fails.
	untold sync.Map
}

type failedStart struct {
	of  job.Incarnation
	err error
}

// localPod is a supervisor of this node. Once it is in the manager, only procs and the
// fields from ending on change.
type localPod struct {
	id       job.PodID
	dir      string
	spec     podapi.PodSpec
	procs    []process // supervisor, pod-init; empty when not known. Guarded by pods.busy
	client   *http.Client
	done     context.Context //nolint:containedctx // ends when the pod was taken out of the manager
	cancel   context.CancelFunc
	ending   atomic.Bool                      // a stale or deaf pod is being ended
	deaf     atomic.Int32                     // renewals in a row that the supervisor did not answer
	leased   atomic.Int64                     // when its newest lease was asked for, by nodeapi.BootTime
	exchange atomic.Pointer[nodeapi.Exchange] // the newest, until the supervisor gets it
	judged   bool                             // see pods.judge. Guarded by pods.busy

	supervisor atomic.Pointer[process]         // nil when not known
	readings   atomic.Pointer[[]meter.Reading] // from the answer to the last renewal
}

func newPods(dir string, s Starter, log zerolog.Logger) *pods {
	return &pods{dir: dir, starter: s, log: log, unsettled: &Unsettled{}, all: map[job.PodID]*localPod{}, standbys: map[job.PodID]*localPod{}}
}

// podClient returns a client of the supervisor of the pod directory dir.
func podClient(dir string) *http.Client {
	return &http.Client{Transport: &http.Transport{
		DialContext:         func(ctx context.Context, _, _ string) (net.Conn, error) { return dialPod(ctx, dir) },
		MaxIdleConnsPerHost: 8,
		DisableCompression:  true,
	}}
}

// dialPod connects to the supervisor of a pod. The owner of the job can put another socket
// there, or a link to one, so the daemon talks only to that user's own processes.
func dialPod(ctx context.Context, dir string) (net.Conn, error) {
	d := net.Dialer{Timeout: nodeapi.DialTimeout}
	conn, err := d.DialContext(ctx, "unix", filepath.Join(dir, podapi.Socket))
	if err != nil {
		return nil, err
	}
	owner, err := ownerOf(dir)
	if err == nil {
		var peer *unix.Ucred
		if peer, err = control.Peer(conn); err == nil && int(peer.Uid) != owner {
			err = fmt.Errorf("%s: served by uid %d, not by its owner", dir, peer.Uid)
		}
	}
	if err != nil {
		return nil, errors.Join(err, conn.Close())
	}
	return conn, nil
}

// ownerOf returns the owner of a pod's directory, who is the job's owner.
func ownerOf(dir string) (int, error) {
	fi, err := os.Lstat(dir)
	if err != nil {
		return 0, err
	}
	st, ok := fi.Sys().(*syscall.Stat_t)
	if !ok {
		return 0, fmt.Errorf("%s: no owner", dir)
	}
	return int(st.Uid), nil
}

// call is one request to the supervisor.
//
// Expected errors: *apierror.Error when it refuses; syscall.ECONNREFUSED or
// fs.ErrNotExist, wrapped, when it is gone.
func (p *localPod) call(ctx context.Context, method, path string, in, out any) error {
	if err := nodeapi.CallJSON(ctx, p.client, method, "http://pod"+path, in, out); err != nil {
		return fmt.Errorf("pod %v: %w", p.id, err)
	}
	return nil
}

// get returns a pod that is here.
func (m *pods) get(id job.PodID) (*localPod, bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	p, ok := m.all[id]
	return p, ok
}

// list returns the pods of this node, in no order.
func (m *pods) list() []*localPod {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.Collect(maps.Values(m.all))
}

// podDir is the runtime directory of a pod on this node.
func (m *pods) podDir(id job.PodID) string { return filepath.Join(m.dir, id.String()) }

// start builds the pod of spec and returns when its supervisor is connected.
// An older build of the same pod on this node is ended first; the same one
// (same incarnation) is left as it is: starting is idempotent. The work outlasts the request.
func (m *pods) start(request context.Context, spec podapi.PodSpec) error {
	ctx, cancel := progress.Following(context.WithoutCancel(request), startMax, m.starting.Load)
	defer cancel()
	id := idOf(spec)
	unlock, err := m.busy.Lock(ctx, id)
	if err != nil {
		return fmt.Errorf("start pod %v: %w", id, err)
	}
	defer unlock()
	before, _ := m.untold.LoadAndDelete(id)
	if f, ok := before.(failedStart); ok && f.of == spec.Incarnation {
		err = f.err
	} else {
		err = m.build(ctx, spec)
	}
	if err != nil && request.Err() != nil {
		m.untold.Store(id, failedStart{spec.Incarnation, err})
	}
	return err
}

// build does the work of start. Precondition: the pod's lock in busy is held.
func (m *pods) build(ctx context.Context, spec podapi.PodSpec) error {
	id := idOf(spec)
	if err := m.admit(spec); err != nil {
		return err
	}
	if old, ok := m.get(id); ok {
		if old.spec.Incarnation == spec.Incarnation {
			return nil
		}
		if err := m.end(ctx, old); err != nil {
			return err
		}
	}
	if called, err := m.call(ctx, spec); called || err != nil {
		return err
	}
	dir := m.podDir(id)
	if err := writePodDir(dir, spec); err != nil {
		return fmt.Errorf("pod %v: %w", id, err)
	}
	p := m.open(id, dir, spec)
	if err := m.bringUp(ctx, p); err != nil {
		p.cancel()
		return errors.Join(fmt.Errorf("start pod %v: %w", id, err), m.endProcesses(context.WithoutCancel(ctx), p))
	}
	m.unsettled.set(id, m.boot, false) // the leader had seen the end of the former build before it ordered this one
	m.add(p)
	return nil
}

// idOf names the pod that a specification describes.
func idOf(spec podapi.PodSpec) job.PodID { return job.PodID{Job: spec.Job, Pod: spec.Placement.Pod} }

// throughMode lets the owner of a job reach the pod's directories, which that user owns,
// without listing the directories in between.
const throughMode = 0o711

const specFormat statefile.Format = podapi.SpecVersion

// writePodDir makes a fresh runtime directory with the pod's specification, and an empty
// temporary directory: the image of a rebuilt pod has that directory's whole content, and
// what an earlier build left here belongs to an abandoned future.
func writePodDir(dir string, spec podapi.PodSpec) error {
	if err := removePod(dir, spec); err != nil {
		return err
	}
	for _, d := range []string{dir, spec.TmpDir, spec.ImageDir} {
		if d == "" {
			continue
		}
		if err := os.MkdirAll(filepath.Dir(d), throughMode); err != nil {
			return err
		}
		if err := os.Mkdir(d, 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
			return err
		}
	}
	if err := leftover.Note(spec.ImageDir, &spec.Spec); err != nil {
		return err
	}
	if int(spec.Spec.UID) != os.Geteuid() { // the directory will be the job's owner's
		if err := saveSpec(ownSpec(dir), spec); err != nil {
			return err
		}
	}
	return saveSpec(filepath.Join(dir, specFile), spec)
}

// saveSpec stores a specification with the name of this build.
func saveSpec(path string, spec podapi.PodSpec) error {
	spec.Build = version.Build().String()
	return specFormat.Save(path, spec)
}

// ownSpec is where the daemon keeps the specification of another user's pod for itself.
func ownSpec(dir string) string { return dir + ".json" }

// removePod removes the files of a pod.
func removePod(dir string, spec podapi.PodSpec) error {
	errs := []error{os.RemoveAll(dir), os.RemoveAll(spec.TmpDir)}
	if err := os.Remove(ownSpec(dir)); !errors.Is(err, fs.ErrNotExist) {
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}

func (m *pods) open(id job.PodID, dir string, spec podapi.PodSpec) *localPod {
	ctx, cancel := context.WithCancel(context.Background()) // ends with the pod, not with a request
	return &localPod{id: id, dir: dir, spec: spec, client: podClient(dir), done: ctx, cancel: cancel, judged: spec.Standby}
}

// bringUp forks the supervisor, waits for its answer, and has it start.
func (m *pods) bringUp(ctx context.Context, p *localPod) error {
	ctx, cancel := progress.Following(ctx, nodeapi.PodUpMax, m.starting.Load)
	defer cancel()
	if err := m.starter.Start(ctx, p.dir); err != nil {
		return err
	}
	return m.connect(ctx, p, podapi.Link{})
}

// connect has a supervisor connect its pod, unless it is on standby, and start pod-init.
func (m *pods) connect(ctx context.Context, p *localPod, link podapi.Link) error {
	if link.Book != nil { // it has answered before, so it is not waited for
		if err := p.greet(ctx); err != nil {
			return err
		}
	}
	st, err := p.awaitStatus(ctx)
	p.met(st)
	if err != nil {
		return err
	}
	if len(p.procs) == 0 || p.procs[0].pid != st.SupervisorPID {
		return fmt.Errorf("its supervisor is no process of the job's owner: %d", st.SupervisorPID)
	}
	defer m.followStart(ctx, p, st.Progress)()
	if err := p.call(ctx, http.MethodPost, podapi.PathLink, link, nil); err != nil {
		return err
	}
	if st, err = p.awaitStatus(ctx); err != nil {
		return err
	}
	p.met(st)
	return nil
}

// awaitStatus polls the supervisor until it answers.
func (p *localPod) awaitStatus(ctx context.Context) (podapi.Status, error) {
	for {
		var st podapi.Status
		err := p.call(ctx, http.MethodGet, podapi.PathStatus, nil, &st)
		if err == nil {
			return st, nil
		}
		if !wait.Sleep(ctx, pollPod) {
			return st, fmt.Errorf("supervisor did not answer (see %s): %w", filepath.Join(p.dir, "pod.log"), err)
		}
	}
}

// add makes a running pod known and calls onUp for it.
func (m *pods) add(p *localPod) {
	m.put(p)
	m.tellUp(p)
}

func (m *pods) put(p *localPod) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.all[p.id] = p
}

func (m *pods) tellUp(p *localPod) {
	if m.onUp != nil {
		m.onUp(p)
	}
}

// kill ends a pod, if the predicate which accepts it, and returns when none of its
// processes is left: a positive fence. It waits for a pod that is being built. A pod that
// is not here is fenced already.
func (m *pods) kill(ctx context.Context, id job.PodID, which func(*localPod) bool) error {
	ctx, cancel := context.WithTimeout(ctx, nodeapi.KillMax)
	defer cancel()
	unlock, err := m.busy.Lock(ctx, id)
	if err != nil {
		return fmt.Errorf("kill pod %v: %w", id, err)
	}
	defer unlock()
	p, ok := m.get(id)
	if !ok || !which(p) {
		return nil
	}
	return m.end(ctx, p)
}

// end ends a pod and everything that it left. Precondition: it is busy.
func (m *pods) end(ctx context.Context, p *localPod) error {
	if err := m.endProcesses(ctx, p); err != nil {
		return fmt.Errorf("pod %v: %w", p.id, err)
	}
	m.forget(p)
	if err := removePod(p.dir, p.spec); err != nil { // the next start tries again
		m.log.Warn().Err(err).Uint64("job", uint64(p.id.Job)).Msg("files of an ended pod stay")
	}
	return nil
}

// reap takes a pod whose supervisor has ended out of the manager, so that roll calls do not
// name it any more, and makes sure that its processes are gone. False when the supervisor
// lives, or that cannot be determined now. The directory stays, for its log.
func (m *pods) reap(ctx context.Context, p *localPod) bool {
	unlock, err := m.busy.Lock(ctx, p.id)
	if err != nil {
		return false
	}
	defer unlock()
	call, cancel := context.WithTimeout(ctx, nodeapi.ShortMax)
	defer cancel()
	err = p.call(call, http.MethodGet, podapi.PathStatus, nil, nil)
	if err == nil || !supervisorGone(err) {
		return false
	}
	if err := m.endProcesses(ctx, p); err != nil {
		m.log.Error().Err(err).Uint64("job", uint64(p.id.Job)).Msg("pod of a dead supervisor")
		return false
	}
	m.forget(p)
	return true
}

// forget takes a pod out of the manager.
func (m *pods) forget(p *localPod) {
	m.mu.Lock()
	if m.all[p.id] == p {
		delete(m.all, p.id)
	}
	if m.standbys[p.id] == p {
		delete(m.standbys, p.id)
	}
	m.mu.Unlock()
	if !p.spec.Standby {
		m.endUpTo(p.id, p.spec.Incarnation)
	}
	p.cancel()
	p.client.CloseIdleConnections()
}

// endProcesses asks the supervisor to end the pod; a supervisor that does not
// answer is killed, and its pod with it. It gets its time even if ctx ends, as it does when the node
// learns that it was declared dead: just then the supervisor may have an overrun to report.
func (m *pods) endProcesses(ctx context.Context, p *localPod) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), nodeapi.PodGoneMax)
	defer cancel()
	procs := p.processes(ctx)
	half, cancelHalf := context.WithTimeout(ctx, nodeapi.PodGoneMax/2)
	err := p.call(half, http.MethodPost, podapi.PathKill, nil, nil)
	cancelHalf()
	if err != nil {
		if len(procs) == 0 && !supervisorGone(err) {
			return fmt.Errorf("supervisor does not answer, and its process is not known: %w", err)
		}
		if !supervisorGone(err) {
			m.log.Warn().Err(err).Uint64("job", uint64(p.id.Job)).Msg("supervisor does not end its pod; killing both")
		} else if err := p.endLingering(ctx); err != nil {
			return err
		}
		for _, q := range procs {
			q.kill()
		}
	}
	return m.awaitEnd(ctx, p, procs, supervisorGone(err))
}

// awaitEnd waits until the processes of a pod are gone, and cleans up after them. vanished says that
// its supervisor was gone before.
func (m *pods) awaitEnd(ctx context.Context, p *localPod, procs []process, vanished bool) error {
	err := awaitGone(ctx, procs)
	if len(procs) > 0 { // else it ended under an earlier daemon, perhaps with the machine's power
		m.judge(p, vanished && err == nil)
	}
	if err != nil {
		return err
	}
	return nil
}

// shoot kills the supervisor of a pod, and its pod with it, without asking it first.
func (m *pods) shoot(ctx context.Context, p *localPod) error {
	ctx, cancel := context.WithTimeout(ctx, nodeapi.PodGoneMax)
	defer cancel()
	unlock, err := m.busy.Lock(ctx, p.id)
	if err != nil {
		return err
	}
	defer unlock()
	procs := p.processes(ctx)
	for _, q := range procs {
		q.kill()
	}
	return m.awaitEnd(ctx, p, procs, false)
}

// supervisorGone reports whether err means that no process serves the socket.
func supervisorGone(err error) bool {
	return errors.Is(err, syscall.ECONNREFUSED) || errors.Is(err, fs.ErrNotExist)
}

// met records what a supervisor reports of its pod, limited to processes of the job's
// owner, because they are killed if the pod does not end. Precondition: the pod is busy.
func (p *localPod) met(st podapi.Status) {
	owner, err := ownerOf(p.dir)
	if err != nil {
		return // it is being removed
	}
	p.procs = processesOf(owner, st.SupervisorPID, st.InitPID)
	if len(p.procs) == 0 || p.procs[0].pid != st.SupervisorPID {
		return
	}
	p.supervisor.Store(&p.procs[0])
}
