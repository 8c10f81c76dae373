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
	function   = regexp.MustCompile(`(\w+)\s*\(\)\s*[{(]|\b(?:function|def)\s+(\w+)`)
	condition  = regexp.MustCompile(`\b(if|elif|while|until)\b`)
	// Other words, and the ends of lines that continue, are matched so that no part of them counts.
	structure = regexp.MustCompile(`(?:\\|&&|\|)[ \t]*\n|[{};\n]|[\w./$-]+`)
	// The tests of sh and csh, listings, and those of Python.
	existence = regexp.MustCompile(`(?:\[|\btest|\(|!|&&|\|\||\s-[ao])\s*-[efsr]\s+` + word + `|` + word + `\s+-[no]t\s+` + word +
		`|\b(?:ls|compgen)(?:\s+-\w+)*[ \t]+` + word + `|\b(?:exists|isfile|glob)\(f?` + word + `|\bPath\(f?` + word + `\)\.(?:exists|is_file)`)
)

// Guards returns patterns for the names of the files whose existence or age may decide whether the script calls a
// program.
func (s Source) Guards(program string) Patterns {
	words := []string{"lam", "continue", "break", "return", "exit", "exec", "goto", regexp.QuoteMeta(path.Base(program))}
	for _, m := range function.FindAllStringSubmatch(string(s), -1) {
		words = append(words, m[1]+m[2])
	}
	decides, err := regexp.Compile(`\b(` + strings.Join(words, "|") + `)\b`) // a name need not be UTF-8
	return s.names(existence, func(at int) bool { return err != nil || decides.MatchString(s.governedBy(at)) })
}

// governedBy returns the rest of the list or of the compound command whose condition is at an offset.
func (s Source) governedBy(at int) string {
	before, rest := string(s[:at]), string(s[at:])
	depth := 0
	if condition.MatchString(before[strings.LastIndexAny(before, ";\n")+1:]) {
		depth = 1
	}
	for _, m := range structure.FindAllStringIndex(rest, -1) {
		switch rest[m[0]:m[1]] {
		case "if", "while", "until", "for", "case", "{":
			depth++
		case "fi", "endif", "done", "esac", "}":
			depth--
		case ";", "\n":
			if depth <= 0 {
				return rest[:m[0]]
			}
		}
	}
	return rest // a block of Python has no closing word
}

// Appended returns patterns for the names of the files that the script appends to.
func (s Source) Appended() Patterns { return s.names(appending, func(int) bool { return true }) }

// names returns patterns for the words that use captures, in those of its matches whose offset counts.
func (s Source) names(use *regexp.Regexp, counts func(at int) bool) (all Patterns) {
	values := map[string]string{}
	for _, m := range assignment.FindAllStringSubmatch(string(s), -1) {
		if _, again := values[m[1]]; again {
			m[2] = "*"
		}
		values[m[1]] = m[2]
	}
	for _, m := range use.FindAllStringSubmatchIndex(string(s), -1) {
		for i := 2; i < len(m); i += 2 {
			if m[i] < 0 || !counts(m[i]) {
				continue
			}
			name := variable.ReplaceAllStringFunc(string(s[m[i]:m[i+1]]), func(v string) string {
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
