package system

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/lampause/lampause/internal/base/statefile"
)

// Allocation is the hosts of a run. It is all that a cluster in a job knows of the batch system.
type Allocation interface {
	// ID is what the batch system's commands know the job by.
	ID() string
	// Hosts returns the hosts of the run, the script's first. Few batch systems leave out those that have died.
	Hosts(ctx context.Context) ([]Host, error)
	// NodeMemory returns the bytes that the job has on its smallest host; 0 if that is unknown.
	NodeMemory() int64
	// Launch says how commands start on some of the hosts.
	//
	// Expected errors: one for users, if lam cannot start them.
	Launch(ctx context.Context, hosts []Host) (Launch, error)
	// View returns how a job that has only these hosts looks to its script.
	View(hosts []Host) View
}

// Host is a node of a run.
type Host struct {
	Name  string
	Slots int
}

// HostsOf returns the hosts of a list that names one for each slot.
func HostsOf(slots []string) (hosts []Host) {
	index := map[string]int{}
	for _, name := range slots {
		if _, known := index[name]; !known {
			index[name], hosts = len(hosts), append(hosts, Host{Name: name})
		}
		hosts[index[name]].Slots++
	}
	return hosts
}

// SlotsOf reverses HostsOf.
func SlotsOf(hosts []Host) (slots []string) {
	for _, h := range hosts {
		slots = append(slots, slices.Repeat([]string{h.Name}, h.Slots)...)
	}
	return slots
}

// Launch is a way to start commands on hosts. It has On, or Each and perhaps All.
type Launch struct {
	// On returns the command that runs argv on a host. It need not pass on streams, variables or the exit status.
	On func(host string, argv []string) []string
	// Each and All are as Launcher and LaunchAll of hosts.Options.
	Each, All []string
}

// View is what a script learns of its hosts. It holds for all runs, as the script keeps the names of its first hosts.
type View struct {
	Variables map[string]string // new values of those that the batch system has set
	Files     map[string]string // contents, by the variable that names the file
	Unset     []string          // variables by which a library would start tasks outside of the checkpoint
	Slots     []string          // for the stand-ins of Traits.Starters
}

// slotsName is the file of View.Slots.
const slotsName = "slots"

// Apply stores the files in dir, and returns env with the view's variables.
func (v View) Apply(env []string, dir string) (applied []string, err error) {
	if v.Slots != nil {
		err = storeFile(filepath.Join(dir, slotsName), Lines(v.Slots))
	}
	for _, entry := range env {
		name, _, _ := strings.Cut(entry, "=")
		if text, isFile := v.Files[name]; isFile {
			path := filepath.Join(dir, strings.ToLower(name))
			entry, err = name+"="+path, errors.Join(err, storeFile(path, text))
		} else if value, ok := v.Variables[name]; ok {
			entry = name + "=" + value
		}
		if !slices.Contains(v.Unset, name) {
			applied = append(applied, entry)
		}
	}
	if err != nil {
		return nil, fmt.Errorf("store the job's host file: %w", err)
	}
	return applied, nil
}

func storeFile(path, text string) error {
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return err
	}
	return statefile.Replace(path, []byte(text))
}

// StoredSlots returns the View.Slots that Apply has stored in dir.
//
// Expected errors: those of reading.
func StoredSlots(dir string) ([]string, error) { return ReadWords(filepath.Join(dir, slotsName)) }

// ReadWords returns the words of a host file.
//
// Expected errors: those of reading.
func ReadWords(path string) ([]string, error) {
	text, err := statefile.Read(path, statefile.Large)
	return strings.Fields(string(text)), err
}

// Lines returns the text of a file with these lines.
func Lines(lines []string) string { return strings.Join(lines, "\n") + "\n" }
