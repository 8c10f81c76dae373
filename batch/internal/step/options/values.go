package options

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/api/hostfile"
	"github.com/lampause/lampause/internal/base/usertext"
)

// maxNumber bounds counts, so that their products fit an int and lists of tasks fit the memory.
const maxNumber = 1 << 22

func flag(to *bool) setter {
	return func(string) error {
		*to = true
		return nil
	}
}

func text(to *string) setter {
	return func(value string) error {
		*to = value
		return nil
	}
}

func script(to *string) setter {
	return func(value string) error {
		if *to = value; strings.EqualFold(value, "none") {
			*to = ""
		}
		return nil
	}
}

func orElse(fallback string, set setter) setter {
	return func(value string) error { return set(cmp.Or(value, fallback)) }
}

func choice(to *string, choices ...string) setter {
	return func(value string) error {
		if *to = strings.ToLower(value); !slices.Contains(choices, *to) {
			return fmt.Errorf("%q is not one of %s", value, strings.Join(choices, ", "))
		}
		return nil
	}
}

func number(to *int, least int) setter {
	return func(value string) (err error) {
		if *to, err = strconv.Atoi(strings.TrimSpace(value)); err != nil || *to < least || *to > maxNumber {
			return fmt.Errorf("%q is not a number from %d to %d", value, least, maxNumber)
		}
		return nil
	}
}

func seconds(to *time.Duration) setter {
	return func(value string) error {
		var n int
		err := number(&n, 0)(value)
		*to = time.Duration(n) * time.Second
		return err
	}
}

var size = regexp.MustCompile(`^(\d{1,9})(?:([KMGT])B?)?$`)

// memory reads a size in MB, which replaces the other way to ask for memory.
func memory(to, other *int) setter {
	return func(value string) error {
		m := size.FindStringSubmatch(strings.ToUpper(value))
		if m == nil {
			return fmt.Errorf("%q is not a size such as 500M or 2G", value)
		}
		n, err := strconv.Atoi(m[1])
		kilobytes := n << (10 * strings.Index("KMGT", cmp.Or(m[2], "M")))
		*to, *other = (kilobytes+1023)/1024, 0
		return err
	}
}

// hosts reads a host list or, if it has a slash, the file of that name.
func hosts(to *[]string) setter {
	return func(value string) (err error) {
		if strings.Contains(value, "/") {
			return hostsInFile(to)(value)
		}
		*to, err = hostfile.Expand("host list", strings.Join(strings.Fields(value), ","))
		return err
	}
}

var (
	comment  = regexp.MustCompile(`#.*`)
	hostWord = regexp.MustCompile(`(?:\[[^\]]*\]|[^\s,])+`)
)

func hostsInFile(to *[]string) setter {
	return func(path string) error {
		content, err := usertext.ReadFile(path, 16<<20)
		if err != nil {
			return err
		}
		words, err := repeated(hostWord.FindAllString(comment.ReplaceAllString(content, ""), -1))
		if err == nil {
			*to, err = hostfile.Expand(path, strings.Join(words, ","))
		}
		return err
	}
}

// repeated expands the words of the form ITEM*COUNT.
func repeated(words []string) (all []string, err error) {
	for _, word := range words {
		item, count, _ := strings.Cut(word, "*")
		var n int
		if err := orElse("1", number(&n, 1))(count); err != nil {
			return nil, err
		}
		if len(all)+n > maxNumber {
			return nil, fmt.Errorf("the list has more than %d items", maxNumber)
		}
		all = append(all, slices.Repeat([]string{item}, n)...)
	}
	return all, nil
}

func (o *Options) setNodes(value string) error {
	least, most, _ := strings.Cut(value, "-")
	if err := number(&o.MinNodes, 1)(least); err != nil {
		return err
	}
	return number(&o.MaxNodes, o.MinNodes)(cmp.Or(most, least))
}

func (o *Options) setTaskResources(value string) (refused error) {
	for part := range strings.SplitSeq(strings.ReplaceAll(value, "=", ":"), ",") {
		if count, isCPU := strings.CutPrefix(part, "cpu:"); !isCPU {
			refused = cmp.Or(refused, refuseUnlessOff("only cpu=N can be followed")(part))
		} else if err := number(&o.CPUsPerTask, 1)(count); err != nil {
			return err
		}
	}
	return refused
}

func (o *Options) setExclusive(value string) error {
	if value == "" || value == "exclusive" || isOn(value) {
		o.Exact, o.Overlap = true, false
		return nil
	}
	return choice(new(string), "allocation", "mcs", "oversubscribe", "topo", "user")(value)
}

func (o *Options) setPropagate(value string) error {
	o.Propagate = value
	for name := range strings.SplitSeq(value, ",") {
		if err := choice(new(string), strings.Fields("all none as core cpu data fsize memlock nofile nproc rss stack")...)(name); err != nil {
			return err
		}
	}
	return nil
}

func (o *Options) setOpenMode(value string) error {
	if strings.IndexAny(value, "aAtT") != 0 {
		return fmt.Errorf("%q is neither append nor truncate", value)
	}
	o.Append = strings.EqualFold(value[:1], "a")
	return nil
}

func (o *Options) setKillOnBadExit(value string) error {
	var n int
	err := orElse("1", number(&n, 0))(value)
	o.KillOnBadExit = n != 0
	return err
}

func (o *Options) setIgnoredSignals(value string) error {
	for name := range strings.SplitSeq(value, ",") {
		s := unix.SignalNum("SIG" + strings.TrimPrefix(strings.ToUpper(name), "SIG"))
		if n, err := strconv.Atoi(name); err == nil {
			s = syscall.Signal(n)
		}
		if unix.SignalName(s) == "" {
			return fmt.Errorf("%q is not a signal", name)
		}
		o.IgnoredSignals = append(o.IgnoredSignals, s)
	}
	return nil
}

var timeLimit = regexp.MustCompile(`^(\d{1,4}-)?\d{1,6}(:\d{1,6}){0,2}$`)

// setTime reads a time limit, which Slurm rounds up to minutes.
func (o *Options) setTime(value string) error {
	if o.Time = 0; slices.Contains([]string{"-1", "infinite", "unlimited"}, strings.ToLower(value)) {
		return nil
	}
	if !timeLimit.MatchString(value) {
		return fmt.Errorf("%q is not a time such as 90, 1:30:00 or 2-12", value)
	}
	fields := strings.Split(strings.Replace(value, "-", ":", 1), ":")
	units := []time.Duration{24 * time.Hour, time.Hour, time.Minute, time.Second}
	if !strings.Contains(value, "-") {
		units = units[len(units)-max(len(fields), 2):]
	}
	for i, field := range fields {
		n, _ := strconv.Atoi(field) // a few digits
		o.Time += time.Duration(n) * units[i]
	}
	o.Time = (o.Time + time.Minute - 1).Truncate(time.Minute)
	return nil
}

// setExternalLauncher makes a step for the daemons of an MPI's launcher, which share all that the job has.
func (o *Options) setExternalLauncher(string) error {
	o.Overlap, o.whole, o.MPI, o.Binding = true, true, "none", Binding{Kind: "none"}
	return nil
}
