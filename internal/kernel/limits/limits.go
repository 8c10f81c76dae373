// Package limits knows the resource limits of processes: their names and numbers, and
// those that a process hands on.
package limits

import (
	"context"
	"fmt"
	"os/exec"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/job"
)

// names has the names of limits.conf(5) at the numbers of getrlimit(2), and the options of
// the shell's ulimit.
func names() []struct{ name, option string } {
	return []struct{ name, option string }{
		{"cpu", "t"},
		{"fsize", "f"},
		{"data", "d"},
		{"stack", "s"},
		{"core", "c"},
		{"rss", "m"},
		{"nproc", "u"},
		{"nofile", "n"},
		{"memlock", "l"},
		{"as", "v"},
		{"locks", "x"},
		{"sigpending", "i"},
		{"msgqueue", "q"},
		{"nice", "e"},
		{"rtprio", "r"},
		{"rttime", "R"},
	}
}

// Own returns the limits that children of this process inherit.
//
// Expected errors: those of starting one.
func Own(ctx context.Context) (job.Limits, error) {
	// Go has raised its own soft limit of open files, and gives its children the old one.
	cmd := exec.CommandContext(ctx, "/bin/cat")
	wait, err := cmd.StdinPipe()
	if err != nil {
		return nil, err
	}
	if err := cmd.Start(); err != nil {
		return nil, fmt.Errorf("limits: %w", err)
	}
	defer func() { _, _ = wait.Close(), cmd.Wait() }()
	all := job.Limits{}
	for number, r := range names() {
		var l unix.Rlimit
		if err := unix.Prlimit(cmd.Process.Pid, number, nil, &l); err != nil {
			return nil, fmt.Errorf("limit %s: %w", r.name, err)
		}
		all[r.name] = job.Limit{Soft: l.Cur, Hard: l.Max}
	}
	return all, nil
}

// Numbered returns limits by their numbers, for setrlimit(2).
func Numbered(all job.Limits) map[int]unix.Rlimit {
	out := map[int]unix.Rlimit{}
	for number, r := range names() {
		if l, ok := all[r.name]; ok {
			out[number] = unix.Rlimit{Cur: l.Soft, Max: l.Hard}
		}
	}
	return out
}

// Name is what people call a limit: "nofile (ulimit -n)".
func Name(number int) string {
	if number < 0 || number >= len(names()) {
		return fmt.Sprintf("resource %d", number)
	}
	return text(names()[number].name, names()[number].option)
}

func text(name, option string) string { return fmt.Sprintf("%s (ulimit -%s)", name, option) }

// Above names the soft limits of want that are above the hard ones of a node. Limits that the kernel derives
// from the machine's memory size are left out: they always differ. So is rss, which Slurm sets for each node and Linux ignores.
func Above(want, node job.Limits) []string {
	var out []string
	for _, r := range names() {
		have, known := node[r.name]
		if known && want[r.name].Soft > have.Hard && r.name != "nproc" && r.name != "sigpending" && r.name != "rss" {
			out = append(out, fmt.Sprintf("%s %d", text(r.name, r.option), have.Hard))
		}
	}
	return out
}
