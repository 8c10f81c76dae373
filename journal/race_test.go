package journal

import (
	"bytes"
	"crypto/rand"
	"errors"
	"fmt"
	mathrand "math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal/internal/call"
	"github.com/lampause/lampause/journal/internal/gate"
	"github.com/lampause/lampause/journal/internal/record"
)

// TestNoHarmOnNodes is TestNoHarm with processes on several nodes that race for a few names and rename directories.
// As under the witness, they make their own calls, some time after the record.
func TestNoHarmOnNodes(t *testing.T) {
	for seed := range uint64(seeds(48)) {
		t.Run(strconv.FormatUint(seed, 10), func(t *testing.T) {
			t.Parallel()
			w := newRace(t, seed)
			w.burst()
			for range 2 {
				w.checkpoint()
				if w.burst(); w.rnd.IntN(2) == 0 {
					w.trackEpoch() // it is never committed
					w.burst()
				}
				w.rollBack()
			}
		})
	}
}

type race struct {
	*harmWorld // on the first node
	nodes      []*watchedRig
	remote     bool
	counter    atomic.Int64
	// The outsider keeps clear of opens with O_TRUNC, which destroy its data without lampause, too.
	writing sync.RWMutex
	want    map[string]string
}

func newRace(t *testing.T, seed uint64) *race {
	dir := filepath.Join(t.TempDir(), "work")
	cfg := Config{Dirs: []string{dir}, Key: "test", Block: 16, Alone: seed%6 < 2}
	if err := os.MkdirAll(dir+"/d/e", 0o755); err != nil {
		t.Fatal(err)
	}
	w := &race{remote: seed%6 >= 4, nodes: []*watchedRig{startJob(t, cfg)}}
	for !cfg.Alone && len(w.nodes) < 3 {
		w.nodes = append(w.nodes, startJob(t, cfg))
	}
	w.harmWorld = &harmWorld{watchedRig: w.nodes[0], rnd: mathrand.New(mathrand.NewPCG(seed, 50)), alone: seed%2 == 0} //nolint:gosec // seeded
	w.equip()
	return w
}

func (w *race) equip() {
	for _, n := range w.nodes {
		n.j.Volumes[0].Store.Remote = w.remote
	}
}

// burst lets all processes, and maybe the outsider, make some calls at once.
func (w *race) burst() {
	var wg sync.WaitGroup
	for i := range 4 {
		p := &racer{race: w, node: w.nodes[i%len(w.nodes)], rnd: mathrand.New(mathrand.NewPCG(w.rnd.Uint64(), 1))} //nolint:gosec // seeded
		wg.Go(func() {
			for range 8 {
				p.step()
			}
		})
	}
	if !w.alone && w.rnd.IntN(3) > 0 {
		w.disturbed = true
		p := &racer{race: w, rnd: mathrand.New(mathrand.NewPCG(w.rnd.Uint64(), 2))} //nolint:gosec // seeded
		wg.Go(func() {
			for range 3 {
				time.Sleep(time.Duration(p.rnd.IntN(4000)) * time.Microsecond)
				p.intrude()
			}
		})
	}
	wg.Wait()
}

func (w *race) trackEpoch() {
	w.begun++
	w.Log("epoch", w.begun)
	for _, n := range w.nodes {
		n.begin(uint64(w.begun), n.writers()...)
	}
}

func (w *race) checkpoint() {
	w.trackEpoch()
	w.committed, w.want, w.savedTokens, w.disturbed = w.begun, snapshot(w.T, w.dir), int(w.counter.Load()), false
	w.ok(w.j.Drop(w.committed))
}

// rollBack follows the loss of some nodes.
func (w *race) rollBack() {
	for _, n := range w.nodes {
		if w.rnd.IntN(2) == 0 {
			n.ok(n.j.Flush(w.Context(), noWriters))
		}
		n.die()
		n.start()
	}
	w.equip()
	logs, _ := filepath.Glob(filepath.Join(w.j.Volumes[0].Store.Place.Path, "epoch-*", "sessions", "*")) // the pattern is good
	for _, name := range logs {                                                                          // a seed does not repeat its races
		text, err := os.ReadFile(name)
		w.Logf("%s: %q, %v", filepath.Base(filepath.Dir(filepath.Dir(name))), bytes.TrimRight(text, "\x00"), err)
	}
	tokens, claim, before := w.outsiderTokens(), rand.Text(), w.files()
	var notes []job.Note
	for _, n := range w.nodes {
		more, err := n.j.RollBack(w.Context(), w.committed, claim, job.ConflictLeave)
		w.ok(err)
		notes = append(notes, more...)
	}
	w.Logf("rollback from %q to %q: %q", before, w.files(), notes)
	w.wantTokens(tokens)
	if !w.disturbed {
		if same(w.T, w.want, snapshot(w.T, w.dir)); len(notes) > 0 {
			w.Fatal("a false alarm")
		}
	}
	if differs(notes) == nil {
		w.wantRolledBack()
		w.wantCheckpointed()
	}
}

// wantCheckpointed looks for the job's work from before the checkpoint, in files that the outsider has left alone.
func (w *race) wantCheckpointed() {
	now := snapshot(w.T, w.dir)
	theirs := strings.Join(w.outsiderTokens(), "")
	for name, was := range w.want {
		if now[name] == "" && !regexp.MustCompile(`<x\d+>`).MatchString(theirs) {
			w.Fatalf("%s (%s) is gone without a finding", name, was)
		}
	}
}

// racer is a process of the job, or without a node the outsider.
type racer struct {
	*race
	node *watchedRig
	rnd  *mathrand.Rand
	last call.Result
}

func (p *racer) pick(names ...string) string { return names[p.rnd.IntN(len(names))] }

func (p *racer) dirName() string { return p.path(p.pick("d", "n", "d/e", "n/e")) }

func (p *racer) fileName() string {
	return p.path(p.pick("", "", "d/", "d/", "d/e/", "n/") + p.pick("a", "b"))
}

func (p *racer) put(f *os.File, who string) {
	_, _ = fmt.Fprintf(f, "<%s%05d>", who, p.counter.Add(1))
}

func (p *racer) intrude() {
	p.writing.Lock()
	defer p.writing.Unlock()
	for _, n := range p.nodes {
		n.settle()
	}
	name, flags := p.fileName(), []int{appendFlags, rewriteFlags, unix.O_RDWR | unix.O_CREAT}[p.rnd.IntN(3)]
	if f, err := os.OpenFile(name, flags, 0o644); err == nil { // its directory may be gone
		p.put(f, "x")
		p.Logf("outsider: %s %#o, token %d", name, flags, p.counter.Load())
		_ = f.Close()
	}
}

// do makes a call as a program does under the witness. It may fail: others use the same names.
func (p *racer) do(in call.Intent, make func() error) {
	p.last.Finish()
	c := &self{trusts: true}
	in.Caller = c
	res, err := p.node.j.Prepare(in)
	for _, fd := range c.opened {
		_ = unix.Close(fd)
	}
	if p.last = res; err != nil {
		p.Error(err)
	}
	var returned atomic.Bool
	defer returned.Store(true)
	for _, pending := range res.Pending {
		pending.Continue(returned.Load)
	}
	if runtime.Gosched(); p.rnd.IntN(3) == 0 {
		time.Sleep(time.Duration(p.rnd.IntN(1500)) * time.Microsecond)
	}
	if err = res.Errno; !res.Answered {
		err = make()
	}
	p.Logf("node %d: %d %s %s %#o: %v, token %d", slices.Index(p.nodes, p.node), in.Op, in.Name.Path, in.To.Path, in.Flags, err, p.counter.Load())
}

func (p *racer) step() {
	named := func(path string) call.Name { return call.Name{Dir: unix.AT_FDCWD, Path: path} }
	rename := func(a, b string, flags uint) {
		p.do(call.Intent{Op: call.Rename, Name: named(a), To: named(b), Flags: int(flags)}, func() error {
			return unix.Renameat2(unix.AT_FDCWD, a, unix.AT_FDCWD, b, flags)
		})
	}
	a, b, d := p.fileName(), p.fileName(), p.dirName()
	switch n := p.rnd.IntN(20); {
	case n < 8:
		flags := []int{appendFlags, rewriteFlags, unix.O_RDWR | unix.O_CREAT}[p.rnd.IntN(3)]
		if p.last.Finish(); flags == rewriteFlags {
			p.writing.RLock()
			defer p.writing.RUnlock()
		}
		p.do(call.Intent{Op: call.Open, Name: named(a), Flags: flags, Follow: true}, func() error { return p.write(a, flags) })
	case n < 11:
		rename(a, b, 0)
	case n < 12:
		rename(a, b, unix.RENAME_EXCHANGE)
	case n < 14:
		p.do(call.Intent{Op: call.Unlink, Name: named(a)}, func() error { return unix.Unlink(a) })
	case n < 15:
		p.do(call.Intent{Op: call.Link, Name: named(a), To: named(b)}, func() error { return unix.Link(a, b) })
	case n < 16:
		p.do(call.Intent{Op: call.Make, Name: named(d), Flags: unix.S_IFDIR}, func() error { return unix.Mkdir(d, 0o755) })
	case n < 17:
		p.do(call.Intent{Op: call.Unlink, Name: named(d), Flags: unix.AT_REMOVEDIR}, func() error { return unix.Rmdir(d) })
	default:
		rename(d, p.dirName(), 0)
	}
}

// write opens a file, adds a token, and now and then leaves it open.
func (p *racer) write(name string, flags int) error {
	n := p.node
	f, err := os.OpenFile(name, flags, 0o644)
	if err != nil {
		p.last.Finish() // before the outsider comes
		return err
	}
	n.mu.Lock()
	n.open[f] = Writer{File: procfs.OwnFD(int(f.Fd())), Append: flags == appendFlags, Update: flags&unix.O_RDWR != 0}
	n.mu.Unlock()
	if p.put(f, "j"); p.rnd.IntN(6) > 0 {
		n.release(f)
	}
	return nil
}

// Two jobs create one table at once, and each fills its part. inotify shows one open and one close.
func TestCreatedTogether(t *testing.T) {
	const flags = unix.O_RDWR | unix.O_CREAT
	r := newWatchedRig(t)
	r.begin(1)
	res, err := r.j.Prepare(call.Intent{Op: call.Open, Name: callName(r.at("table")), Flags: flags, Caller: &self{trusts: true}})
	r.ok(err)
	var both [2]*os.File
	for i, text := range []string{"job ", "them"} {
		both[i], err = os.OpenFile(r.path("table"), flags, 0o644)
		r.ok(err)
		_, err = both[i].WriteAt([]byte(text), int64(4*i))
		r.ok(err)
	}
	r.ok(errors.Join(both[0].Close(), both[1].Close()))
	res.Finish()
	r.settle()
	_, err = r.resume(1, job.ConflictLeave)
	if r.ok(err); !slices.Equal(r.setAside(), []string{"table:job them"}) {
		t.Errorf("files %q, set aside %q", r.files(), r.setAside())
	}
}

func TestWriteThroughLinkToFileOfOthers(t *testing.T) {
	r := newWatchedRig(t)
	r.begin(1)
	r.mkdir("new")
	r.outsider("new/theirs", rewriteFlags, "x")
	r.ok(r.j.Link(r.at("new/theirs"), r.at("ours"), 0))
	r.add("ours", "+j")
	if notes, err := r.resume(1, job.ConflictLeave); err != nil || differs(notes) == nil || r.files()["new/theirs"] != "x+j" {
		t.Error(r.files(), notes, err)
	}
}

// No close shows the rewrite, and the job's line gives the file its old length again.
func TestRenamedLogIsRewritten(t *testing.T) {
	r := newWatchedRig(t)
	r.create("a", "old!")
	r.begin(1)
	r.rename("a", "b")
	r.hold("b", appendFlags)
	r.die()
	r.outsider("b", rewriteFlags, "xx+j")
	r.ok(os.Chtimes(r.path("b"), time.Time{}, time.Now().Add(time.Second))) // the clock of files is coarse
	if notes, err := r.resume(1, job.ConflictLeave); err != nil || differs(notes) == nil {
		t.Error(r.files(), notes, err)
	}
}

// A call on a descriptor finds the file's name, and then waits for a rename that takes the name away.
func TestTruncationWaitsForRename(t *testing.T) {
	r := newWatchedRig(t)
	r.create("a", "old")
	r.begin(1)
	want, log := snapshot(t, r.dir), r.hold("a", appendFlags)
	rename, err := r.j.Prepare(call.Intent{Op: call.Rename, Name: callName(r.at("a")), To: callName(r.at("b")), Caller: &self{trusts: true}})
	r.ok(err)
	rename.Pending[0].Continue(func() bool { return os.Rename(r.path("a"), r.path("b")) == nil })
	cut, err := r.j.Prepare(call.Intent{Op: call.Overwrite, Name: call.Name{Dir: int(log.Fd())}, Caller: &self{trusts: true}})
	if r.ok(err); cut.Answered {
		t.Fatal(cut.Errno)
	}
	r.ok(log.Truncate(0))
	cut.Finish()
	r.silently(1, "a", want)
}

func TestOutsiderUsesAnotherName(t *testing.T) {
	for name, then := range map[string]func(*watchedRig){
		"stays":    func(*watchedRig) {},
		"removed":  func(r *watchedRig) { r.ok(r.j.Unlink(r.at("b"), 0)) },
		"replaced": func(r *watchedRig) { r.create("c", ""); r.rename("c", "b") },
	} {
		for _, old := range []bool{false, true} {
			t.Run(fmt.Sprint(name, ", old ", old), func(t *testing.T) {
				r := newWatchedRig(t)
				if old {
					r.create("a", "old")
					r.ok(os.Link(r.path("a"), r.path("b")))
				}
				r.begin(1)
				f := r.hold("a", rewriteFlags)
				if r.write(f, "j"); !old {
					r.ok(r.j.Link(r.at("a"), r.at("b"), 0))
				}
				r.outsider("b", appendFlags, "+x")
				then(r)
				r.release(f)
				r.settle()
				_, err := r.resume(1, job.ConflictLeave)
				if r.ok(err); !strings.Contains(strings.Join(r.setAside(), ""), "j+x") {
					t.Errorf("files %q, set aside %q", r.files(), r.setAside())
				}
			})
		}
	}
}

// Nodes on one machine see each other's closes. With a reader's open before it, such a close looks like another writer.
func TestReaderAndCloseOfAnotherNode(t *testing.T) {
	w := newRace(t, 2)
	first, second := w.nodes[0], w.nodes[1]
	first.create("a", "old")
	held := first.hold("a", appendFlags)
	w.checkpoint()
	f := second.hold("a", appendFlags)
	second.write(f, "j")
	second.settle()
	reader, err := os.Open(w.path("a"))
	w.ok(err)
	first.release(held)
	w.ok(reader.Close())
	second.release(f)
	second.settle()
	w.rollBack()
}

func TestReaderAndDescriptorUnderAnotherName(t *testing.T) {
	r := newWatchedRig(t)
	r.create("a", "old")
	r.ok(os.Link(r.path("a"), r.path("b")))
	r.begin(1)
	want, a, b := snapshot(t, r.dir), r.hold("a", appendFlags), r.hold("b", appendFlags)
	r.write(a, "j")
	r.settle()
	reader, err := os.Open(r.path("a"))
	r.ok(err)
	r.release(a)
	r.ok(reader.Close())
	r.settle()
	r.release(b)
	r.silently(1, "a", want)
}

// Of two calls, the one that is recorded last truncates the file. The other comes later, together with an outsider.
func TestUpdateIsOvertakenByTruncation(t *testing.T) {
	r := newWatchedRig(t)
	r.begin(1)
	res, err := r.j.Prepare(call.Intent{Op: call.Open, Name: callName(r.at("a")), Flags: unix.O_RDWR | unix.O_CREAT, Caller: &self{trusts: true}})
	r.ok(err)
	r.create("a", "job")
	ours, err := os.OpenFile(r.path("a"), unix.O_RDWR, 0)
	r.ok(err)
	r.ok(errors.Join(os.WriteFile(r.path("a"), []byte("them"), 0o644), ours.Close()))
	res.Finish()
	r.settle()
	_, err = r.resume(1, job.ConflictLeave)
	if r.ok(err); !slices.Equal(r.setAside(), []string{"a:them"}) {
		t.Errorf("files %q, set aside %q", r.files(), r.setAside())
	}
}

// The job has held a file since the epoch. It writes through a second descriptor, right after an outsider.
func TestHeldFileIsReopenedAfterOutsider(t *testing.T) {
	r := newWatchedRig(t)
	r.create("a", "old")
	open := func() *os.File {
		res, err := r.j.Prepare(call.Intent{Op: call.Open, Name: callName(r.at("a")), Flags: unix.O_RDWR, Caller: &self{trusts: true}})
		r.ok(err)
		defer res.Finish()
		f, err := os.OpenFile(r.path("a"), unix.O_RDWR, 0)
		r.ok(err)
		return f
	}
	held := open()
	r.open[held] = Writer{File: procfs.OwnFD(int(held.Fd())), Update: true}
	r.begin(1, r.writers()...)
	f := open()
	r.ok(os.WriteFile(r.path("a"), []byte("xxx"), 0))

	_, err := f.WriteAt([]byte("j"), 1)
	r.ok(errors.Join(err, f.Close()))
	r.settle()
	if notes, err := r.resume(1, job.ConflictLeave); err != nil || differs(notes) == nil && strings.Contains(r.files()["a"], "j") {
		t.Error(r.files(), notes, err)
	}
}

// Two nodes copy a small file at once. The second copy fails, as it may when the first node truncates the file.
func TestSecondCopyFails(t *testing.T) {
	w := newRace(t, 2)
	first, second := w.nodes[0], w.nodes[1]
	first.create("a", "old")
	w.checkpoint()
	v := second.j.Volumes[0]
	f, err := v.Store.LookFresh(unix.AT_FDCWD, w.path("a"))
	w.ok(err)
	second.j.Env.Largest = 1
	var unlock gate.Unlock
	v.InEpoch(func(e *record.Epoch) { unlock = e.Store.LockFile(f.ID, false) })
	var wg sync.WaitGroup
	wg.Go(func() { second.create("a", "second") })
	time.Sleep(50 * time.Millisecond) // until it waits for the lock
	first.create("a", "first")
	unlock()
	wg.Wait()
	w.rollBack()
}

// Two nodes on one machine hold a file. The survivor sees the close of the lost one while a reader has the file open.
func TestLostNodeClosesBesideReader(t *testing.T) {
	w := newRace(t, 2)
	survivor, lost := w.nodes[0], w.nodes[1]
	survivor.create("a", "old")
	ours, theirs := survivor.hold("a", unix.O_RDWR), lost.hold("a", unix.O_RDWR)
	w.checkpoint()
	survivor.write(ours, "j")
	lost.write(theirs, "jj")
	reader, err := os.Open(w.path("a"))
	w.ok(err)
	defer reader.Close()
	lost.die()
	lost.start()
	survivor.settle()
	w.rollBack()
}
