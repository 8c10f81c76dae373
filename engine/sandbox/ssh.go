package sandbox

import (
	"errors"
	"maps"
	"os"
	"os/user"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/files/unmapped"
)

// ssh refuses an included file of its configuration unless it belongs to the user or to root (ssh_config(5)).
// In a user namespace root's files belong to nobody, so they are covered with read-only copies of the user's.

const (
	sshDir = "/etc/ssh"
	// sshLimit bounds the search, which may wait for a home directory on a file server.
	sshLimit = 5 * time.Second
	// mostSSHFiles and largestSSHFile bound it against patterns that match too much.
	mostSSHFiles, largestSSHFile = 1024, 1 << 20
)

// sshConfig collects the files that ssh may read, by their paths without links.
type sshConfig struct {
	home   string
	seen   map[string]bool
	ofRoot map[string][]byte // those that ssh accepts outside, and not here
}

// coverSSHConfig covers the files that ssh's configuration includes. home is that of the programs.
func coverSSHConfig(home string) error {
	found := make(chan map[string][]byte, 2)
	go func() { // ends with the process, if not before
		found <- readSSHConfig(home, sshDir, "ssh_config")
		if u, err := user.LookupId(strconv.Itoa(os.Geteuid())); err == nil { // ssh ignores $HOME, but we know only /etc/passwd
			home = u.HomeDir
		}
		found <- readSSHConfig(home, home+"/.ssh", "config")
	}()
	files, limit := map[string][]byte{}, time.After(sshLimit)
	for range cap(found) {
		select {
		case more := <-found:
			maps.Copy(files, more)
		case <-limit:
			return coverWithCopies(files)
		}
	}
	return coverWithCopies(files)
}

// readSSHConfig returns root's files among name in dir and all that it includes.
func readSSHConfig(home, dir, name string) map[string][]byte {
	c := sshConfig{home: home, seen: map[string]bool{}, ofRoot: map[string][]byte{}}
	c.include(dir, name)
	return c.ofRoot
}

// include reads the files that match a pattern, which may be relative to dir.
func (c *sshConfig) include(dir, pattern string) {
	if rest, ok := strings.CutPrefix(pattern, "~/"); ok {
		pattern = c.home + "/" + rest
	}
	if !filepath.IsAbs(pattern) {
		pattern = dir + "/" + pattern
	}
	matches, _ := filepath.Glob(pattern) // ssh reports a bad one
	for _, path := range matches {
		path, err := filepath.EvalSymlinks(path)
		var st unix.Stat_t
		if err != nil || c.seen[path] || len(c.seen) >= mostSSHFiles || unix.Stat(path, &st) != nil ||
			st.Mode&unix.S_IFMT != unix.S_IFREG || st.Size > largestSSHFile {
			continue
		}
		c.seen[path] = true
		text, err := os.ReadFile(path)
		if uid, _ := unmapped.Owner(path, st.Uid, 0); err == nil && st.Uid == unmapped.Overflow && uid == 0 && st.Mode&0o022 == 0 {
			c.ofRoot[path] = text
		}
		for _, pattern := range sshIncludes(string(text)) {
			c.include(dir, pattern)
		}
	}
}

var (
	includeLine = regexp.MustCompile(`(?im)^[ \t]*"?include"?[ \t=]+(.*)$`)
	includeWord = regexp.MustCompile(`#.*|(?:"[^"]*"|'[^']*'|\\.|[^\s"'])+`)
	sshVariable = regexp.MustCompile(`%[a-zA-Z]|\$\{\w+\}`)
)

// sshIncludes returns the arguments of the Include lines of a configuration, whatever Host or Match they are under,
// as patterns for filepath.Glob. Tokens and variables match anything.
func sshIncludes(text string) (patterns []string) {
	plain := strings.NewReplacer(`"`, "", `'`, "", "[!", "[^")
	for _, line := range includeLine.FindAllStringSubmatch(text, -1) {
		for _, word := range includeWord.FindAllString(line[1], -1) {
			if !strings.HasPrefix(word, "#") {
				patterns = append(patterns, sshVariable.ReplaceAllString(plain.Replace(word), "*"))
			}
		}
	}
	return patterns
}

// coverWithCopies mounts a read-only file with the given contents over each path. They are on a tmpfs of their
// own, so that no image has them, and each node shows its own.
func coverWithCopies(files map[string][]byte) error {
	if len(files) == 0 {
		return nil
	}
	const flags, stage = unix.MS_NOSUID | unix.MS_NODEV, "/proc/sys" // which exists, and has none of the files
	if err := unix.Mount("copies", stage, "tmpfs", flags, ""); err != nil {
		return err
	}
	var errs []error
	for i, path := range slices.Sorted(maps.Keys(files)) {
		name := filepath.Join(stage, strconv.Itoa(i))
		err := os.WriteFile(name, files[path], 0o444)
		if original, gone := os.Stat(path); err == nil && gone == nil { // by its time, a checkpoint takes it for that file
			err = errors.Join(os.Chtimes(name, time.Time{}, original.ModTime()), bind(name, path))
		}
		errs = append(errs, err)
	}
	return errors.Join(append(errs, unix.Mount("", stage, "", unix.MS_REMOUNT|unix.MS_RDONLY|flags, ""), unix.Unmount(stage, unix.MNT_DETACH))...)
}
