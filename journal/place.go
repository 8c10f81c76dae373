package journal

import (
	"errors"
	"fmt"
	"path"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel/filesys"
	"github.com/lampause/lampause/journal/quota"
)

// PlacePrefix begins the name of every directory that holds journals. What a program has
// open in there is a file that it removed.
const PlacePrefix = ".lampause-"

const readme = `lampause keeps in this directory how files of a running job were at its last checkpoints,
so that they go back with the job when a node dies. It is removed when the job ends.
If no such job runs, and none is to be restarted, you may delete it.
But files in "left" are yours: they could not be put back, and are nowhere else.
`

// cover finds the volumes of the directories, and a place in each.
func (j *Journal) cover() error {
	for _, name := range slices.Sorted(slices.Values(j.cfg.Dirs)) {
		if err := j.coverDir(name); err != nil {
			return fmt.Errorf("journal: %s: %w", name, err)
		}
	}
	for _, v := range j.volumes {
		if err := errors.Join(v.share(), v.activate()); err != nil {
			return fmt.Errorf("journal: %s: %w", v.roots[0].path, err)
		}
		v.shared = append(v.shared, v.untried()...)
	}
	j.trees.attach()
	return nil
}

func (j *Journal) coverDir(name string) error {
	r, err := j.cfg.openRoot(name)
	if err != nil {
		return err
	}
	err = tellsApart(r)
	logOnly := errors.Is(err, errOverlay) && (j.cfg.LogOverlays || j.found)
	inside := func(o folder) bool { return o.mount == r.mount && below(r.path, o.path) }
	if err != nil && !logOnly || slices.ContainsFunc(j.volumes, func(v *volume) bool { return slices.ContainsFunc(v.roots, inside) }) {
		if r.close(); logOnly {
			return nil
		}
		return err
	}
	i := slices.IndexFunc(j.volumes, func(v *volume) bool { return v.joins(r) })
	if i < 0 {
		i, j.volumes = len(j.volumes), append(j.volumes, j.newVolume(r.mount))
	}
	v := j.volumes[i]
	if v.roots, v.logOnly = append(v.roots, r), logOnly; logOnly {
		v.shared = append(v.shared, fmt.Sprintf("files in %s are rolled back only as far as files outside of the job's directories: %v", name, err))
	}
	if len(v.roots) > 1 {
		return nil
	}
	if err := v.settle(); err != nil {
		return fmt.Errorf("no place for a journal: %w", err)
	}
	return nil
}

// joins reports whether a further covered directory has its journal here: an earlier process has chosen so, or its files
// can be moved here.
func (v *volume) joins(r folder) bool {
	if v.mount != r.mount {
		return false
	}
	if _, err := readLink(v.place.fd, root+string(r.id)); err == nil || v.logOnly {
		return true
	}
	return movable(r, v.place)
}

// settle finds the place that another node made, or makes it: beside the first directory, so that
// programs can remove the directory, or else inside it.
func (v *volume) settle() error {
	if len(v.roots) == 0 {
		return v.settleAt(unix.AT_FDCWD, v.place.path, true)
	}
	name := PlacePrefix + v.j.cfg.Key
	beside, err := openFolder(unix.AT_FDCWD, path.Dir(v.roots[0].path))
	if err != nil { // that was renamed, too
		beside, err = openFolder(v.roots[0].fd, "..")
	}
	if err != nil {
		return err
	}
	defer beside.close()
	parents := []folder{beside, v.roots[0]}
	taken := func(o *volume) bool { return o != v && o.place.path == path.Join(beside.path, name) }
	if beside.mount != v.mount || beside.id == v.roots[0].id || slices.ContainsFunc(v.j.volumes, taken) {
		parents = parents[1:]
	}
	for _, p := range slices.Backward(parents) {
		if err = v.settleAt(p.fd, name, false); !absent(err) && !errors.Is(err, unix.EACCES) {
			return err
		}
	}
	for _, p := range parents {
		if !v.j.found && movable(v.roots[0], p) {
			if err = v.settleAt(p.fd, name, true); v.place.fd >= 0 {
				return err
			}
		}
	}
	return err
}

func (v *volume) settleAt(dir int, name string, make bool) (err error) {
	v.place.fd = -1
	if make {
		if err := v.j.disk.mkdir(dir, name); err != nil {
			return err
		}
	}
	if v.place, err = openFolder(dir, name); err != nil {
		return err
	}
	return v.furnish()
}

func isRemote(place folder) bool { return !filesys.KindOf(place.fd).Local() }

// furnish fills a place with what it lacks, and opens that.
func (v *volume) furnish() (err error) {
	if err := v.markVersion(); err != nil {
		return err
	}
	v.remote = isRemote(v.place)
	for _, sub := range []string{"trash", gone, peers} {
		if err := v.j.disk.mkdir(v.place.fd, sub); err != nil && (sub != peers || !isFull(err)) {
			return err
		}
	}
	v.peers.close()
	v.peers, _ = openFolder(v.place.fd, peers) // without it nodes do not wait for each other
	if err := v.chooseIDs(); err != nil {
		return err
	}
	if v.place.ids = v.ids; v.ids != nil {
		v.place.id, _, _ = v.place.identify("") // it is open
	}
	text, err := v.j.disk.create(v.place.fd, "README", 0)
	if err != nil {
		return err
	}
	_, err = text.WriteString(readme)
	if err = errors.Join(err, text.Close()); isFull(err) { // a restart must find the journal on a full disk
		err = nil
	}
	if err = errors.Join(err, v.openCounter()); err != nil {
		return err
	}
	return v.j.disk.touch(v.place.fd, playing)
}

// activate makes a furnished volume ready for calls.
func (v *volume) activate() error {
	f, err := look(v.place.fd, "") // its owner is the user that the file server maps us to
	if err != nil {
		return err
	}
	if v.late.did.claims, err = v.links(claimed); err != nil {
		return err
	}
	counted := v.place
	if len(v.roots) > 0 {
		counted = v.roots[0]
	}
	v.space.quota = quota.New(counted.fd, mountOf(v.mount), f.st.Uid, f.st.Gid)
	v.openGate()
	return nil
}

// close releases all that the volume has open.
func (v *volume) close() {
	if v.gate != nil {
		v.gate.Close()
	}
	v.forget()
	v.events.Close()
	v.written.close()
	_ = v.count.Close()
	for _, d := range append(v.roots, v.place, v.peers) {
		d.close()
	}
	v.place.fd, v.peers.fd, v.roots, v.events = -1, -1, nil, nil
}
