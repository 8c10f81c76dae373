package replay

import (
	"bytes"
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/files/aside"
	"github.com/lampause/lampause/job"
)

var errNoCopy = errors.New("there is no copy of it")

// shared reports whether somebody else may be writing to a file.
func (h *History) shared(f *file) bool {
	return f.writtenBy(byOthers) || h.call.Crowded(string(f.Path))
}

// known reports whether a file, in state now, is one of its recorded versions, and can be replaced without loss.
func (f *file) known(now state) bool {
	if s, ok := f.pinned(f.latest()); !now.regular() || now.Size == 0 || ok && s.same(now) && s.same(f.latest().state) {
		return true
	}
	if !slices.ContainsFunc(f.Versions, func(v version) bool { return v.Sum != "" && v.Size == now.Size }) {
		return false
	}
	sum := sumOf(string(f.Path), now.Size)
	return sum != "" && slices.ContainsFunc(f.Versions, func(v version) bool { return v.Sum == sum })
}

// restore gives a file the contents of one of its versions, if that is the job's to do, or else reports a conflict.
func (h *History) restore(ctx context.Context, f *file, v *version) {
	path := string(f.Path)
	if v == f.latest() {
		f.giveBack()
	}
	if appends, open := h.outputs[path]; open && !appends || h.exempt(path) && !f.Rewound { // its writer starts over
		return
	}
	now, err := examine(path)
	switch {
	case err != nil:
	case now.same(v.state) && (!f.isAmbiguous(v) || v.isPrefixOf(path, now)):
		return
	case !now.same(v.state) && v.matches(path, now):
		if v == f.latest() && v.By != byOthers && (f.writtenBy(byProgram) || f.Pin != nil) {
			err = h.install(ctx, f, v, now) // for its inode and time
		}
	case !h.mayReplace(f, v, now):
		return
	default:
		if err = h.replace(ctx, f, v, now); err == nil && !v.dir() {
			h.restored = append(h.restored, path)
		}
	}
	if errors.Is(err, errNoCopy) && h.placeDecoy(f, v, now) {
		return
	}
	if err != nil {
		h.conflict(path, "cannot be put back: "+err.Error())
	}
}

// isAmbiguous reports whether another version has other contents, and yet the same state as v.
func (f *file) isAmbiguous(v *version) bool {
	return v.isCoarse() && slices.ContainsFunc(f.Versions, func(o version) bool { return o.same(v.state) && o.Sum != v.Sum })
}

// mayReplace decides about a file whose contents are not those of v.
func (h *History) mayReplace(f *file, v *version, now state) bool {
	path, last := string(f.Path), f.latest()
	grown := v.isPrefixOf(path, now)
	switch {
	case f.Rewound, v.dir() && !now.exists():
		return true
	case grown && f.Output && h.call.ByHand, // other calls may append to it
		!f.writtenBy(byProgram) && slices.Contains(h.call.Held, path):
		return false
	case !f.writtenBy(byScript, byProgram): // input, which may rightly differ from run to run, as a host file does
		return grown && !h.shared(f)
	case grown && (h.shared(f) || v == last && !f.writtenBy(byPrelude, byScript)): // others' lines; see checkLines
		if v == last && !f.writtenBy(byProgram, byOthers) {
			h.refuse(f, "was appended to, and other jobs work in its directory")
		}
		return false
	case !h.shared(f), f.writtenBy(byProgram) && !f.writtenBy(byOthers):
		return true
	case v != last: // nothing is rewound under somebody else's hands
		if v.By == byProgram && slices.ContainsFunc(f.Versions, func(w version) bool { return w.Event > v.Event && w.By != byOthers }) {
			h.conflict(path, "is needed as an earlier step left it, but somebody else has changed it")
		}
		return false
	case f.known(now) && !h.call.Crowded(path): // the script has repeated itself over another's version
		return true
	case f.writtenBy(byProgram) || !f.writtenBy(byOthers):
		if h.call.OnConflict == job.ConflictSetAside {
			return true
		}
		h.refuse(f, "was changed or removed in this run, by the script or by somebody else")
	}
	return false
}

// refuse reports a conflict, and gives the user the latest version of the file.
func (h *History) refuse(f *file, what string) {
	path, v := string(f.Path), f.latest()
	if now, err := examine(path); err == nil && v.Sum != "" && !v.matches(path, now) && h.call.OnConflict != job.ConflictKeep {
		if out, _ := h.call.Apply(aside.Change{Path: path, File: h.copyPath(v.Sum), Writer: aside.Other}); out.Item != nil {
			what += "; its last known contents are in " + out.Item.File
		}
	}
	h.conflict(path, what)
}

// replace is install, after setting aside what would be lost.
func (h *History) replace(ctx context.Context, f *file, v *version, now state) error {
	path := string(f.Path)
	if s, ok := f.pinned(v); v.regular() && !(ok && s.same(v.state)) && (v.Sum == "" || sumOf(h.copyPath(v.Sum), v.Size) != v.Sum) {
		return errNoCopy
	}
	c := aside.Change{Path: path, Writer: aside.Job, Do: func() error { return h.install(ctx, f, v, now) }}
	if !f.known(now) && !h.repeatsLines(f, now) {
		c.Writer = aside.Unknown
		if v.isPrefixOf(path, now) {
			c.Ranges = []aside.Range{{At: v.Size, End: now.Size}}
		}
	}
	_, err := h.call.Apply(c)
	return err
}

// repeatsLines reports whether a small file has only lines that its latest version has, too.
func (h *History) repeatsLines(f *file, now state) bool {
	if now.Size > tailSize {
		return false
	}
	old := map[string]bool{}
	for _, text := range tail(h.copyPath(f.latest().Sum)) {
		old[string(text)] = true
	}
	lines := tail(string(f.Path))
	return len(lines) > 0 && !slices.ContainsFunc(lines, func(text []byte) bool { return !old[string(text)] })
}

// install puts a version in the place of a file in state now. A pinned inode is kept for the latest version,
// unless the script has it open.
func (h *History) install(ctx context.Context, f *file, v *version, now state) error {
	path := string(f.Path)
	pin, pinned := f.pinned(f.latest())
	_, open := h.outputs[path]
	relink := pinned && !open && (v == f.latest()) != (now.Inode == pin.Inode)
	if open && v != f.latest() && f.latest().Sum == "" {
		return errNoCopy
	}
	if now.exists() && (relink || !now.regular() || !v.regular() || !open && now.Inode != f.latest().Inode) {
		if err := os.Remove(path); err != nil {
			return err
		}
	}
	if f.Rewound = v != f.latest(); !v.exists() {
		return nil
	}
	err := os.MkdirAll(filepath.Dir(path), 0o777)
	switch {
	case err != nil:
		return err
	case v.dir():
		return unix.Mkdir(path, v.Mode&0o7777|0o700)
	case !v.regular():
		return os.Symlink(string(v.Target), path)
	case relink && !f.Rewound:
		err = os.Link(string(f.Pin), path)
	}
	if err != nil {
		return err
	}
	return h.fill(ctx, path, v)
}

// fill gives the regular file at path, which may be missing, the contents and the time of v.
func (h *History) fill(ctx context.Context, path string, v *version) error {
	now, err := examine(path)
	if err == nil && !v.matches(path, now) {
		err = overwrite(context.WithoutCancel(ctx), path, h.copyPath(v.Sum), v.Size)
	}
	if err == nil && !now.exists() {
		err = unix.Chmod(path, v.Mode&0o7777)
	}
	if err == nil {
		err = os.Chtimes(path, time.Time{}, time.Unix(0, v.Modified))
	}
	if err == nil {
		now, err = examine(path)
		v.Inode = now.Inode
	}
	return err
}

const decoyTarget = "/nonexistent/a later step has replaced this file; see lam sbatch"

// placeDecoy lets a script go on although a finished step's file has no copy, if the lines after that step have
// never written a file. They probably do not read this one, but must not get a later step's version. So a dangling
// link takes its place, whose time of access shows whether they tried.
func (h *History) placeDecoy(f *file, v *version, now state) bool {
	s, path := h.rec.Steps[h.call.Step], string(f.Path)
	if _, open := h.outputs[path]; v == f.latest() || s.Concurrent || !f.known(now) || open {
		return open && v != f.latest() // the step's output, which goes on
	}
	for _, other := range h.files {
		if w := other.at(s.End + 1); w != nil && w.Event > s.End && w.By == byScript && !other.Output && !w.dir() {
			return false
		}
	}
	_ = os.Remove(path) // else there is no link
	f.Rewound = true
	f.Decoy = os.Symlink(decoyTarget, path) == nil
	return f.Decoy && unix.Lutimes(path, make([]unix.Timeval, 2)) == nil
}

// removeDecoys reports the decoys that the script has used.
func (h *History) removeDecoys() {
	for path, f := range h.files {
		if !f.Decoy {
			continue
		}
		var st unix.Stat_t
		if f.Decoy = false; unix.Lstat(path, &st) != nil || st.Atim.Sec != 0 {
			h.conflict(path, "is needed as an earlier step left it, and was too large to copy")
		}
		if now, _ := examine(path); bytes.Equal(now.Target, []byte(decoyTarget)) {
			_ = os.Remove(path) // else restore tries again
		}
	}
}
