package hostfile

import (
	"cmp"
	"regexp"
	"strconv"
	"strings"
)

var (
	looseSeparator = regexp.MustCompile(` ?([=:,]) ?`)
	gridEngineLine = regexp.MustCompile(`^(\S+) (\d+)(?: \S+@\S+(?: \S+)?| \S+ (?:UNDEFINED|<NULL>))?( spare)?$`) // host, slots, queue, binding
	loginName      = regexp.MustCompile(`^\w[\w.@-]*$`)
)

// wordsOf splits a line of a file into its hosts and their attributes.
func wordsOf(line string) []string {
	line, _, _ = strings.Cut(line, "#")
	line = looseSeparator.ReplaceAllString(strings.Join(strings.Fields(line), " "), "$1")
	return strings.Fields(gridEngineLine.ReplaceAllString(line, "$1 slots=$2$3"))
}

// addHosts adds the hosts that a word such as "me@n[1-4]:2" stands for.
func (l *list) addHosts(word string, attributes []string) error {
	name, slots, err := l.splitSlots(word)
	if err != nil {
		return err
	}
	e := Entry{Slots: slots, Line: l.line}
	if at := strings.LastIndexByte(name, '@'); at > 0 {
		e.User, name = name[:at], name[at+1:]
	}
	for _, a := range attributes {
		if err := l.apply(&e, name, a); err != nil {
			return err
		}
	}
	if e.User != "" && !loginName.MatchString(e.User) {
		return l.fail("%q: not a user name", e.User)
	}
	if e.Max != 0 && e.Slots > e.Max {
		return l.fail("%s: %d slots, but at most %d", name, e.Slots, e.Max)
	}
	e.Slots = cmp.Or(e.Slots, e.Max) // as in Open MPI
	hosts, err := l.expand(name)
	if err != nil {
		return err
	}
	for _, e.Host = range hosts {
		if err := l.add(e); err != nil {
			return err
		}
	}
	return nil
}

// apply sets one attribute of the hosts called name.
func (l *list) apply(e *Entry, name, attribute string) (err error) {
	key, value, assigned := strings.Cut(attribute, "=")
	if key = strings.ReplaceAll(strings.ToLower(key), "-", "_"); assigned {
		key += "="
	}
	switch key {
	case "spare":
		e.Spare = true
	case "slots=", "cpu=", "count=", "np=":
		if e.Slots != 0 {
			return l.fail("slots of %s are given twice", name)
		}
		e.Slots, err = l.number(attribute, value)
	case "max_slots=", "slots_max=", "max_cpu=", "cpu_max=", "max_count=", "count_max=":
		e.Max, err = l.number(attribute, value)
	case "user=", "username=", "user_name=":
		e.User = value
	case "schedule=":
		if e.Unscheduled = strings.EqualFold(value, "no"); !e.Unscheduled && !strings.EqualFold(value, "yes") {
			return l.fail("%q: write schedule=yes or schedule=no", attribute)
		}
	case "binding=", "ifhn=", "prefix=": // they tune another launcher, and say nothing of where ranks run
	default:
		return l.fail("%q: not one of slots=N, max_slots=N, spare", attribute)
	}
	return err
}

// splitSlots splits "host:4".
func (l *list) splitSlots(word string) (name string, slots int, err error) {
	name, text, found := strings.Cut(word, ":")
	if !found {
		return name, 0, nil
	}
	slots, err = l.number(word, text)
	return name, slots, err
}

func (l *list) number(word, text string) (int, error) {
	n, err := strconv.Atoi(text)
	if err != nil || n < 1 || n > maxSlots {
		return 0, l.fail("%q: %q is not a number of slots (1..%d)", word, text, maxSlots)
	}
	return n, nil
}
