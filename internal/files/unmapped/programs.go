package unmapped

import (
	"bytes"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel/procfs"
)

// Programs tells which programs act on the owners of files. The zero value is ready, and safe for concurrent use.
type Programs struct{ imports remembered[bool] }

// UsesOwners reports whether the program of thread tid needs the real ids from stat(2). Unless usesOwnersByName
// knows better, that is one which imports a function to change an owner, or to name a group.
func (p *Programs) UsesOwners(tid int) bool {
	uses, known := usesOwnersByName(programOf(tid), func() []string {
		line, _ := procfs.Read(tid, "cmdline") // it has ended
		return strings.Split(string(line), "\x00")
	})
	var st unix.Stat_t
	if known || unix.Stat(procfs.Path(tid, "exe"), &st) != nil {
		return uses
	}
	return p.imports.get(Version{st.Dev, st.Ino, st.Ctim}, func() bool {
		names := procfs.DynamicNames(tid)
		return slices.ContainsFunc([]string{"chown", "fchownat", "getgrgid", "getgrgid_r"}, func(name string) bool {
			return bytes.Contains(names, []byte(name+"\x00"))
		})
	})
}

// ComparesGroups reports whether the program of thread tid looks for the group of a file among its own: Perl for -r and
// -w, rsync before it keeps a group. If stat(2) shows it Overflow, getgroups(2) has to list that.
func ComparesGroups(tid int) bool {
	name := programOf(tid)
	return strings.HasPrefix(name, "perl") || name == "rsync"
}

func programOf(tid int) string {
	exe, _ := os.Readlink(procfs.Path(tid, "exe")) // it has ended
	return path.Base(exe)
}

// The options with which these programs use owners.
var (
	cpPreserves = regexp.MustCompile(`^(-[a-zA-Z]*[ap]|--ar|--pr)`)
	editsFile   = regexp.MustCompile(`^(-[a-z0-9E]*i|--i)`)
	listsOwners = regexp.MustCompile(`^(-[a-zA-Z1]*[lngo]|--(fo|fu|nu))`)
	findsOwners = regexp.MustCompile(`^-((no)?(user|group)|[ug]id|f?ls)$|%[-0-9.]*[ugUG]`)
)

// usesOwnersByName knows the programs whose imports mislead. Most of them start too often, or look at too many files,
// to pay for what they rarely use.
func usesOwnersByName(name string, args func() []string) (uses, known bool) {
	var option *regexp.Regexp
	switch strings.TrimRight(name, ".0123456789") {
	case "ssh", "bsdtar":
		return true, true
	case "bash", "zsh", "ksh", "tcsh", "python", "node", "gdb", "mkdir", "sqlite":
		return false, true
	case "fuse-overlayfs": // it would wait for the workers that wait for it
		return false, true
	case "cp":
		option = cpPreserves
	case "sed", "perl":
		option = editsFile
	case "ls":
		option = listsOwners
	case "find":
		option = findsOwners
	case "gawk":
		return slices.ContainsFunc(args(), func(arg string) bool { return strings.HasSuffix(arg, "inplace") }), true
	default:
		return false, false
	}
	return slices.ContainsFunc(args(), option.MatchString), true
}
