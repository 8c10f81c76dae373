package record

import (
	"errors"
	"fmt"
	"os"
	"path"
	"slices"
	"strings"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/files/aside"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal/internal/store"
	"github.com/lampause/lampause/journal/internal/vfs"
)

// With Config.Follow, the first change in a directory that is not covered makes the journal cover its tree: all that is
// below the outermost directory that the job could rename things in. The tree joins a journal that its files can be moved
// to, or gets one of its own.

// follower extends a journal to the trees in which the job changes files. Recorder.mu guards it.
type follower struct {
	j          *Recorder
	unfollowed map[string]bool // directories that cannot be covered
	journaled  sync.Map        // paths in temporary directories that have records in this epoch
	aliases    []alias
}

// followedPrefix and a digest name a link to a tree, in the first place and in that of the tree's journal.
const followedPrefix = "followed-"

// FollowedTree is what such a link says.
type FollowedTree struct {
	Root, Place string
	boot        string // of the machine, if the tree is on its own disk
}

// String returns the target of its Link.
func (t FollowedTree) String() string { return fmt.Sprintf("%q %q %q", t.Root, t.Place, t.boot) }

// Link returns the name of the link that lists the tree beside the epochs.
func (t FollowedTree) Link() string { return followedPrefix + vfs.Digest(t.Root+"\x00"+t.boot) }

// treesIn lists the trees that a place knows.
func treesIn(place string) (all []FollowedTree) {
	links, _ := vfs.List(unix.AT_FDCWD, place) // most places do not exist
	slices.Sort(links)
	for _, link := range links {
		if !strings.HasPrefix(link, followedPrefix) {
			continue
		}
		var t FollowedTree
		text, _ := os.Readlink(path.Join(place, link)) // it is being removed
		if _, err := fmt.Sscanf(text, "%q %q %q", &t.Root, &t.Place, &t.boot); err == nil {
			all = append(all, t)
		}
	}
	return all
}

// Trees lists those whose journals this node has.
func (c Config) Trees() (all []FollowedTree) {
	for _, place := range slices.Compact(slices.Sorted(slices.Values(c.Places()))) {
		all = append(all, treesIn(place)...)
	}
	return slices.DeleteFunc(all, func(t FollowedTree) bool { return unix.Access(t.Place, unix.F_OK) != nil })
}

// AllPlaces is places with those of followed trees, which come first.
func (c Config) AllPlaces() (all []string) {
	own := c.Places()
	for _, t := range c.Trees() {
		if !slices.Contains(all, t.Place) && !slices.Contains(own, t.Place) {
			all = append(all, t.Place)
		}
	}
	return append(all, own...)
}

// uncoveredError says that a directory has to be followed first.
type uncoveredError struct{ dir string }

func (e *uncoveredError) Error() string { return e.dir + " is not covered yet" }

// errInJournal says that a name is in a journal, which is not the program's own.
var errInJournal = fmt.Errorf("in a journal: %w", unix.ENOENT)

// classify finds the volume of a spot. The caller holds j.mu.
//
// Expected errors: errInJournal.
func (j *Recorder) classify(s *spot) error {
	if s.cached == nil { // its path may be newer than theirs
		j.dirs.forgetRoots()
	}
	name := s.Path()
	if _, log := j.movedLogs.Load(name); log || job.Exempt(name, j.Config.Exempt) {
		return nil
	}
	for _, v := range j.Volumes {
		switch {
		case v.Store.Mount != s.Dir.Mount:
		case vfs.Below(name, v.Store.Place.Path) && s.Name != "":
			return errInJournal
		case vfs.Below(name, v.Store.Place.Path), v.Store.InRoots(name):
			s.v = v
			return s.within(v)
		}
	}
	if !j.Config.Follow || !j.trees.worthFollowing(s) {
		return nil
	}
	if s.original == nil && s.Name != "" {
		if d, ok := unalias(j, s.Dir); ok {
			*s = spot{Entry: vfs.Entry{Dir: d, Name: s.Name}, slashed: s.slashed, opened: s.opened, original: new(*s)}
			return j.classify(s)
		}
	}
	for _, v := range j.Volumes {
		if v.Store.Mount == s.Dir.Mount && job.Within(name, v.Store.Followed) {
			s.v, s.followed = v, true
			return s.within(v)
		}
	}
	s.uncovered = s.Name != "" && !j.trees.unfollowed[s.Dir.Path]
	return nil
}

// worthFollowing leaves out the job's own temporary files, which are in its images, the journals of others,
// and the checkpoints that lampause's commands reach from inside the job.
func (f *follower) worthFollowing(s *spot) bool {
	name := s.Path()
	if f.isJournaled(name) {
		return true
	}
	if aside.IsTransient(name) || strings.Contains(name, "/"+PlacePrefix) || strings.Contains(name, "/"+aside.Prefix) {
		return false
	}
	return f.j.outside.Scratch == nil || !f.j.outside.Scratch.Temporary(strings.TrimSuffix(name, " (deleted)"))
}

func (f *follower) isJournaled(name string) bool {
	_, recorded := f.journaled.Load(name)
	return recorded
}

// coverOpen returns the spot of an open file, and follows its directory if need be. The caller has j.mu for writing.
//
// Expected errors: as spotOf.
func (j *Recorder) coverOpen(fd int) (*spot, error) {
	s, err := spotOf(fd)
	if err == nil {
		err = j.classify(s)
	}
	if err == nil && s.uncovered {
		j.trees.followLocked(s.Dir.Path)
		err = j.classify(s)
	}
	return s, err
}

// follow covers the tree of a directory. If it cannot, changes there count as outside.
func (f *follower) follow(dir string) {
	defer f.j.StandStill()()
	f.followLocked(dir)
}

func (f *follower) followLocked(dir string) {
	d, err := vfs.OpenDir(unix.AT_FDCWD, dir)
	//lint:ignore SA5001 a directory that failed to open can be closed
	defer d.Close() //nolint:staticcheck // a directory that failed to open can be closed
	covered := func() bool {
		f.attach()
		if other, ok := unalias(f.j, d); ok {
			other.Close()
			return true
		}
		return slices.ContainsFunc(f.j.Volumes, func(v *Volume) bool { return v.Store.Mount == d.Mount && job.Within(dir, v.Store.Followed) })
	}
	if err == nil && len(f.j.Volumes) > 0 && vfs.TellsApart(d) == nil && (covered() || f.add(d) == nil && covered()) {
		return
	}
	if f.unfollowed == nil || len(f.unfollowed) >= store.MostCached {
		f.unfollowed = map[string]bool{}
	}
	f.unfollowed[dir] = true
}

// add finds or makes a journal for the tree of a directory, and tells all nodes. The first node decides.
func (f *follower) add(d vfs.Dir) error {
	t := FollowedTree{Root: rootOf(d)}
	if !vfs.IsRemote(d) {
		t.boot = vfs.BootID()
	}
	if i := slices.IndexFunc(f.j.Volumes, func(v *Volume) bool { return v.Store.TakesFilesOf(d) }); i >= 0 {
		t.Place = f.j.Volumes[i].Store.Place.Path
	} else if err := f.addPlace(&t, d); err != nil {
		return err
	}
	for _, place := range []string{t.Place, f.j.Volumes[0].Store.Place.Path} { // in this order, as the second one announces it
		if err := f.j.Env.Disk.Symlink(t.String(), unix.AT_FDCWD, path.Join(place, t.Link())); err != nil && !errors.Is(err, unix.EEXIST) {
			return err
		}
	}
	return nil
}

// addPlace makes a journal in the root of a tree, with all epochs of the first one: the job has changed nothing there since.
func (f *follower) addPlace(t *FollowedTree, d vfs.Dir) error {
	if root, err := vfs.OpenDir(unix.AT_FDCWD, t.Root); err != nil || !store.Movable(d, root) {
		t.Root = d.Path
	} else {
		root.Close()
	}
	t.Place = path.Join(t.Root, PlacePrefix+f.j.Config.Key+"-"+vfs.Digest(t.Root)[:8]) // a copy that the job stages out must not pass for another journal
	if err := f.j.Env.Disk.Mkdir(unix.AT_FDCWD, t.Place); err != nil {
		return err
	}
	v, err := f.attachPlace(t.Place)
	if err != nil {
		return err
	}
	wanted, err := f.j.Volumes[0].Store.Epochs()
	for _, n := range wanted {
		if err == nil && !v.Store.Has(n) {
			if err = v.Store.MakeEpoch(n); v.Store.Has(n) { // another node may be quicker
				err = nil
			}
		}
	}
	v.InUse.Store(true)
	return err
}

// attachPlace returns the volume of a place that exists.
func (f *follower) attachPlace(name string) (*Volume, error) {
	place, err := vfs.OpenDir(unix.AT_FDCWD, name)
	if err != nil {
		return nil, err
	}
	if i := slices.IndexFunc(f.j.Volumes, func(v *Volume) bool { return v.Store.Place.Path == place.Path }); i >= 0 {
		place.Close()
		return f.j.Volumes[i], nil
	}
	v := f.j.NewVolume(place.Mount)
	v.Store.Place = place
	if err = v.Store.Furnish(); err == nil {
		err = v.activate(f.j.Config.Alone, &f.j.switches)
	}
	if err != nil {
		v.close()
		return nil, err
	}
	f.j.AddVolume(v)
	return v, nil
}

// attach opens the journals of the trees that any node has followed, and returns those trees whose journal
// should be here, and is not. The caller has j.mu for writing.
func (f *follower) attach() (lost []FollowedTree) {
	for i := 0; i < len(f.j.Volumes); i++ {
		for _, t := range treesIn(f.j.Volumes[i].Store.Place.Path) {
			v, err := f.attachPlace(t.Place)
			if err != nil && (t.boot == "" || t.boot == vfs.BootID()) {
				lost = append(lost, t)
			}
			if err == nil && !slices.Contains(v.Store.Followed, t.Root) {
				v.Store.Followed = append(v.Store.Followed, t.Root)
				_ = v.Store.PublishRoot(t.Root, vfs.Digest(t.Root)) // else other jobs do not notice this one
			}
		}
	}
	f.aliases = findAliases(f.j)
	return lost
}

// rootOf returns the root of a directory's tree. It stays in one quota tree, as far as statfs(2) shows those.
func rootOf(d vfs.Dir) string {
	extent := func(dir string) (e [3]uint64) {
		var fs unix.Statfs_t
		var st unix.Stat_t
		_, mount, err := vfs.Identify(unix.AT_FDCWD, dir)
		if errors.Join(err, unix.Statfs(dir, &fs), unix.Stat(dir, &st)) == nil {
			e = [3]uint64{uint64(mount), st.Dev, fs.Blocks}
		}
		return e
	}
	root := d.Path
	for own := extent(root); root != "/" && Writable(path.Dir(root)) && extent(path.Dir(root)) == own; {
		root = path.Dir(root)
	}
	return root
}
