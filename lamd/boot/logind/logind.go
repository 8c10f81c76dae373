// Package logind keeps daemons alive after their user logs out. Where logind.conf(5) says
// KillUserProcesses=yes, a session's processes are killed at its end, daemons too.
package logind

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/user"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/lampause/lampause/internal/base/wait"
	"github.com/lampause/lampause/internal/kernel/procfs"
)

// ErrEnds says that what this process starts will be killed when its user logs out.
var ErrEnds = errors.New("your processes end here when you log out (KillUserProcesses=yes); `loginctl enable-linger`, once on each host, lets them go on")

// answerMax bounds a question to systemd.
const answerMax = 5 * time.Second

// Outlive leaves the login session if its end would kill this process and the processes it starts from now
// on. That requires lingering to be enabled for the user.
//
// Expected errors: ErrEnds.
func Outlive(ctx context.Context) error {
	if ends, err := Ends(ctx); err != nil || !ends {
		return err
	}
	// systemd-run would do the same to a command, and not to this process.
	_, err := busctl(ctx, "--user", "call", "org.freedesktop.systemd1", "/org/freedesktop/systemd1", "org.freedesktop.systemd1.Manager",
		"StartTransientUnit", "ssa(sv)a(sa(sv))", fmt.Sprintf("lampause-%d.scope", os.Getpid()), "fail",
		"2", "Description", "s", "lampause", "PIDs", "au", "1", strconv.Itoa(os.Getpid()), "0")
	if err != nil {
		return fmt.Errorf("%w: %w", ErrEnds, err)
	}
	ctx, cancel := context.WithTimeout(ctx, answerMax) // systemd replies before it has moved us
	defer cancel()
	for inSession() {
		if !wait.Sleep(ctx, time.Millisecond) {
			return ErrEnds
		}
	}
	return nil
}

// Ends reports whether the end of the session would kill this process, although its
// user lingers.
//
// Expected errors: ErrEnds when the user does not linger.
func Ends(ctx context.Context) (bool, error) {
	if !inSession() {
		return false, nil
	}
	who, err := user.Current()
	if err != nil {
		return false, nil //nolint:nilerr // logind has no session for a user without a name
	}
	const login = "org.freedesktop.login1"
	said, err := busctl(ctx, "get-property", login, "/org/freedesktop/login1", login+".Manager", "KillUserProcesses", "KillOnlyUsers", "KillExcludeUsers")
	if err != nil || !kills(said, who.Username) {
		return false, nil //nolint:nilerr // a system without logind kills no processes
	}
	ctx, cancel := context.WithTimeout(ctx, answerMax)
	defer cancel()
	lingers, err := exec.CommandContext(ctx, "loginctl", "show-user", who.Username, "--property", "Linger", "--value").Output()
	if err != nil || strings.TrimSpace(string(lingers)) != "yes" {
		return true, ErrEnds
	}
	return true, nil
}

// inSession reports whether this process belongs to a session.
func inSession() bool {
	groups, err := os.ReadFile("/proc/self/cgroup")
	return err == nil && ofSession(string(groups))
}

// ofSession reads a /proc/PID/cgroup. systemd has the group of version 2, or one by its
// name.
func ofSession(groups string) bool {
	return slices.ContainsFunc(procfs.ParseCgroups(groups), func(g procfs.Cgroup) bool {
		return (g.Controllers == "" || g.Controllers == "name=systemd") && strings.Contains(g.Path, "/session-")
	})
}

// kills reads KillUserProcesses, KillOnlyUsers and KillExcludeUsers as busctl prints them,
// a line each.
func kills(said, user string) bool {
	f := strings.Split(strings.TrimSpace(said), "\n")
	if len(f) != 3 || f[0] != "b true" {
		return false
	}
	only, except := strings.Fields(f[1])[1:], strings.Fields(f[2])[1:] // a number, and names in quotes
	name := strconv.Quote(user)
	if slices.Contains(except, name) || len(except) == 1 && user == "root" {
		return false
	}
	return len(only) == 1 || slices.Contains(only, name)
}

func busctl(ctx context.Context, args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, answerMax)
	defer cancel()
	out, err := exec.CommandContext(ctx, "busctl", args...).Output()
	if err != nil {
		return "", fmt.Errorf("busctl: %w", err)
	}
	return string(out), nil
}
