package batch

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// Command is a command line of srun, as people type it.
type Command struct {
	Options []string // srun's own
	Own     []string // those of lam: ownLong, and all that begin with --lam-
	Program []string // with its arguments
	Tasks   int      // -n, 0 when it was not given
	CPUs    int      // -c, likewise
	Nodes   string   // -N, empty when it was not given
	PerNode int      // --ntasks-per-node, 0 when it was not given
	Others  []string // names of the other options of srun
}

// Options of srun that take no value, or one only after "=" or in the same word.
// All others take the next word. Source: srun(1) of Slurm 22.05 to 25.05.
const (
	bareShort = "EHIkKlOQsuvXZhV"
	bareLong  = " compress contiguous disable-status exact exclusive external-launcher help hold immediate interactive kill-on-bad-exit " +
		"label lam-quiet multi-prog nice no-allocate no-kill overcommit overlap oversubscribe preserve-env propagate pty quiet " +
		"quit-on-interrupt reboot resv-ports send-libs spread-job test-only unbuffered usage use-min-nodes verbose version x11 " +
		"keep-changed preflight set-aside-changed start-afresh "
)

// ownLong are the options of lam that have the same name in its other commands.
const ownLong = " files-dir files-exempt files-aside-limit keep-changed preflight set-aside-changed start-afresh "

// refused says why some options of srun cannot be followed.
func refused() map[string]string {
	const nodes = "the nodes are those of the job: choose them with sbatch"
	return map[string]string{
		"multi-prog": "several programs are several calls of lam srun, with & and wait",
		"pty":        "a job that goes on without its terminal has none",
		"input":      "write < FILE, which lam puts back",
		"output":     "write > FILE, which lam puts back",
		"error":      "write 2> FILE, which lam puts back",
		"label":      "lines go to the job's output directly, as they are",
		"jobid":      "lam srun belongs to the job of its script",
		"nodelist":   nodes, "relative": nodes, "exclude": nodes,
	}
}

// shortNames are the long names of the short options that matter here.
func shortNames() map[byte]string {
	return map[byte]string{
		'n': "ntasks", 'c': "cpus-per-task", 'N': "nodes", 'i': "input", 'o': "output", 'e': "error", 'l': "label",
		'w': "nodelist", 'r': "relative", 'x': "exclude", 'D': "chdir",
	}
}

// ParseSrun finds the program in a command line of srun.
//
// Expected errors: a missing program; an option that cannot be followed, by name.
func ParseSrun(args []string) (c Command, err error) {
	i := 0
	for i < len(args) && strings.HasPrefix(args[i], "-") && args[i] != "-" {
		word := args[i]
		i++
		if word == "--" {
			break
		}
		name, value, given := "", "", false
		if long, ok := strings.CutPrefix(word, "--"); ok {
			name, value, given = strings.Cut(long, "=")
			given = given || strings.Contains(bareLong, " "+name+" ")
		} else {
			name, value, given = shortOption(word[1:])
		}
		options := []string{word}
		if !given {
			if i == len(args) {
				return c, fmt.Errorf("srun option %s: its value is missing", word)
			}
			value = args[i]
			options = append(options, value)
			i++
		}
		if why := refused()[name]; why != "" {
			return c, fmt.Errorf("srun option %s: %s", word, why)
		}
		switch name {
		case "ntasks":
			if c.Tasks, err = strconv.Atoi(value); err != nil || c.Tasks < 1 {
				return c, fmt.Errorf("srun option %s: %q is no number of tasks", word, value)
			}
		case "cpus-per-task":
			if c.CPUs, err = strconv.Atoi(value); err != nil || c.CPUs < 1 {
				return c, fmt.Errorf("srun option %s: %q is no number of cores", word, value)
			}
		case "ntasks-per-node":
			if c.PerNode, err = strconv.Atoi(value); err != nil || c.PerNode < 1 {
				return c, fmt.Errorf("srun option %s: %q is no number of tasks", word, value)
			}
		case "nodes":
			c.Nodes = value
		default:
			if strings.HasPrefix(name, "lam-") || strings.Contains(ownLong, " "+name+" ") {
				c.Own = append(c.Own, options...)
				continue
			}
			c.Others = append(c.Others, name)
		}
		c.Options = append(c.Options, options...)
	}
	if c.Program = slices.Clone(args[i:]); len(c.Program) == 0 {
		return c, fmt.Errorf("the program is missing")
	}
	return c, nil
}

// shortOption reads a word such as n4, l or ul, without its dash: letters without a
// value may stand before one that has one.
func shortOption(word string) (name, value string, given bool) {
	for len(word) > 1 && strings.IndexByte(bareShort, word[0]) >= 0 {
		if word[0] == 'I' || word[0] == 'K' { // the rest is a value
			return string(word[0]), word[1:], true
		}
		if long := shortNames()[word[0]]; refused()[long] != "" {
			return long, "", true
		}
		word = word[1:]
	}
	name = shortNames()[word[0]]
	if name == "" {
		name = word[:1]
	}
	return name, word[1:], len(word) > 1 || strings.IndexByte(bareShort, word[0]) >= 0
}
