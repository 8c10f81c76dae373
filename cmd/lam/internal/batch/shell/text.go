package shell

import (
	"os"
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/lampause/lampause/internal/kernel/procfs"
)

// maxText bounds the size of a script that is read, in bytes.
const maxText = 4 << 20

// Text returns the commands of a shell or another interpreter: its script, or the argument of -c.
func Text(pid int) string {
	args := arguments(pid)
	if i := slices.Index(args, "-c"); i >= 0 && i+1 < len(args) {
		return args[i+1]
	}
	files := []string{procfs.FDPath(pid, 255), procfs.FDPath(pid, 10)} // of bash and dash
	if i := slices.IndexFunc(args, func(arg string) bool { return !strings.HasPrefix(arg, "-") }); i >= 0 && path.IsAbs(args[i]) {
		files = append(files, args[i])
	} else if i >= 0 {
		files = append(files, procfs.Path(pid, "cwd")+"/"+args[i])
	}
	for _, name := range files {
		if st, err := os.Stat(name); err == nil && st.Mode().IsRegular() && st.Size() <= maxText {
			text, _ := os.ReadFile(name) // else nothing is known
			return string(text)
		}
	}
	return ""
}

// Source is the text of a script. What it says of files is a guess: it knows only the last part of their paths, and
// takes a variable for any text unless the script gives it one value.
type Source string

// Source returns the texts of the script and of the scripts that it has called.
func (s Script) Source() Source {
	var all []string
	for _, pid := range s.Callers {
		all = append(all, Text(pid))
	}
	return Source(comment.ReplaceAllString(strings.Join(slices.Compact(all), "\n"), "$1"))
}

const word = `((?:"[^"\n]*"|'[^'\n]*'|\$\([^)\n]*\)|\[[^\]\s]+\]|[^\s"';&|()<>\],])+)`

var (
	comment    = regexp.MustCompile(`(?m)(^|\s)#.*`)
	assignment = regexp.MustCompile(`(?m)(?:^|[\s;])(\w+)=` + word)
	variable   = regexp.MustCompile(`\$\{[^}]*\}|\$\([^)]*\)|\$\w+|\{[^}]*\}`)
	appending  = regexp.MustCompile(`(?:>>|\btee\s+(?:-a|--append)\s)\s*` + word)
	// The tests of sh and csh, listings, and those of Python.
	existence = regexp.MustCompile(`(?:\[|\btest|\(|!|&&|\|\||\s-[ao])\s*-[efsr]\s+` + word + `|` + word + `\s+-[no]t\s+` + word +
		`|\b(?:ls|compgen)(?:\s+-\w+)*[ \t]+` + word + `|\b(?:exists|isfile|glob)\(f?` + word + `|\bPath\(f?` + word + `\)\.(?:exists|is_file)`)
)

// Tested returns patterns for the names of the files whose existence or age the script asks for.
func (s Source) Tested() Patterns { return s.names(existence) }

// Appended returns patterns for the names of the files that the script appends to.
func (s Source) Appended() Patterns { return s.names(appending) }

func (s Source) names(use *regexp.Regexp) (all Patterns) {
	values := map[string]string{}
	for _, m := range assignment.FindAllStringSubmatch(string(s), -1) {
		if _, again := values[m[1]]; again {
			m[2] = "*"
		}
		values[m[1]] = m[2]
	}
	for _, m := range use.FindAllStringSubmatch(string(s), -1) {
		for _, name := range slices.DeleteFunc(m[1:], func(w string) bool { return w == "" }) {
			name = variable.ReplaceAllStringFunc(name, func(v string) string {
				if value, ok := values[strings.Trim(v, "${}")]; ok {
					return variable.ReplaceAllString(value, "*")
				}
				return "*"
			})
			all = append(all, path.Base(strings.NewReplacer(`"`, "", "'", "").Replace(name)))
		}
	}
	return all
}

// Patterns are those of path.Match.
type Patterns []string

// Match reports whether the last part of a path matches one of them.
func (p Patterns) Match(name string) bool {
	return slices.ContainsFunc(p, func(pattern string) bool {
		ok, _ := path.Match(pattern, path.Base(name)) // a bad pattern matches nothing
		return ok
	})
}
