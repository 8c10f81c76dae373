package pod

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/internal/base/statefile"
	"github.com/lampause/lampause/internal/base/wait"
	"github.com/lampause/lampause/internal/files/unmapped"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/lamd/pod/launch"
	"github.com/lampause/lampause/mpi/fabriccheck"
)

// Names of files in a pod's directory, besides podapi.Socket and those of stdio.
const (
	specFile  = "spec.json"
	logFile   = "pod.log"
	exitsFile = "exits.json"
	voidFile  = "void.json"
)

// Starter starts supervisors. The zero value runs the running program's own
// binary; it must dispatch `pod` and `podinit` to Main.
type Starter struct {
	Exe string // program to run, default /proc/self/exe
}

// startTimeout bounds the launcher: it ends when the supervisor answers.
const startTimeout = 15 * time.Second

// Start starts the supervisor of the pod directory dir, which holds spec.json,
// and returns when its socket answers. The supervisor is no child of the
// caller and outlives it. The directories of the specification are given to
// the job's owner.
//
// Expected errors: fs.ErrPermission when the kernel forbids user namespaces or
// the owner cannot reach dir; any text that the launcher printed.
func (s Starter) Start(ctx context.Context, dir string) error {
	spec, err := readSpec(dir)
	if err != nil {
		return fmt.Errorf("start pod: %w", err)
	}
	ctx, cancel := wait.WithTimeout(ctx, startTimeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, cmp.Or(s.Exe, "/proc/self/exe"), "pod", dir)
	cmd.Dir = "/"
	var said bytes.Buffer
	cmd.Stderr = &said
	cmd.WaitDelay = time.Second
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	if int(spec.Spec.UID) != os.Geteuid() {
		if err := giveTo(spec, dir); err != nil {
			return fmt.Errorf("start pod: %w", err)
		}
		cmd.SysProcAttr.Credential = &syscall.Credential{Uid: spec.Spec.UID, Gid: spec.Spec.GID, Groups: spec.Spec.Groups}
	} else {
		server := unmapped.Inherited()
		defer server.Close()
		unmapped.Pass(cmd, server)
	}
	if err := cmd.Run(); err != nil {
		return fmt.Errorf("start pod: %w: %s", err, strings.TrimSpace(said.String()))
	}
	return nil
}

// giveTo makes the owner of the job the owner of the pod's directories.
func giveTo(spec podapi.PodSpec, dir string) error {
	// The directory comes last: from then on its owner can replace what is in it.
	for _, p := range []string{filepath.Join(dir, specFile), spec.TmpDir, spec.ImageDir, dir} {
		if p == "" {
			continue
		}
		if err := os.Lchown(p, int(spec.Spec.UID), int(spec.Spec.GID)); err != nil {
			return err
		}
	}
	return nil
}

func readSpec(dir string) (podapi.PodSpec, error) {
	var spec podapi.PodSpec
	if err := statefile.Format(podapi.SpecVersion).Load(filepath.Join(dir, specFile), &spec); err != nil {
		return spec, err
	}
	if err := spec.Spec.Validate(); err != nil {
		return spec, fmt.Errorf("%s: %w", specFile, err)
	}
	return spec, nil
}

// insideArg marks the second stage of `lamd pod`.
const insideArg = "--inside"

// readyFD is the number under which the supervisor inherits a pipe to the
// launcher; it writes readyWord there when it answers on its socket.
const (
	readyFD   = 3
	readyWord = "ready\n"
)

// launchSupervisor is the first stage of `lamd pod DIR`, run by the job's owner: it
// starts the supervisor in a new user and mount namespace, in a session of
// its own, and returns when it is ready. The supervisor then is an orphan.
func launchSupervisor(ctx context.Context, dir string) error {
	logTo, err := os.OpenFile(filepath.Join(dir, logFile), os.O_CREATE|os.O_WRONLY|os.O_APPEND|unix.O_NOFOLLOW, 0o600)
	if err != nil {
		return err
	}
	defer func() { _ = logTo.Close() }() // the supervisor has its copy
	r, w, err := os.Pipe()
	if err != nil {
		return err
	}
	defer func() { _ = r.Close() }() // read to its end below
	id, err := ownID()
	if err != nil {
		return errors.Join(err, w.Close())
	}
	server := unmapped.Inherited()
	if server == nil && id == (launch.Owner{UID: os.Geteuid(), GID: os.Getegid()}) { // else we are in a namespace like the supervisor's
		if server, err = unmapped.Start(ctx, "/proc/self/exe", logTo); err != nil {
			return errors.Join(err, w.Close())
		}
	}
	defer server.Close()
	cmd := exec.CommandContext(context.WithoutCancel(ctx), "/proc/self/exe", //nolint:gosec // ourselves
		"pod", insideArg, strconv.Itoa(id.UID), strconv.Itoa(id.GID), dir)
	cmd.Dir = "/"
	cmd.Env = supervisorEnv()
	cmd.Stdout, cmd.Stderr = logTo, logTo
	cmd.ExtraFiles = []*os.File{w}
	unmapped.Pass(cmd, server)
	cmd.SysProcAttr = &syscall.SysProcAttr{
		Cloneflags:  unix.CLONE_NEWUSER | unix.CLONE_NEWNS,
		UidMappings: []syscall.SysProcIDMap{{ContainerID: 0, HostID: os.Geteuid(), Size: 1}},
		GidMappings: []syscall.SysProcIDMap{{ContainerID: 0, HostID: os.Getegid(), Size: 1}},
		Setsid:      true,
	}
	if err := cmd.Start(); err != nil {
		return errors.Join(fmt.Errorf("create user and mount namespace: %w", err), w.Close())
	}
	if err := w.Close(); err != nil {
		return err
	}
	said, err := io.ReadAll(io.LimitReader(r, 4096))
	if err != nil {
		return err
	}
	if string(said) != readyWord {
		return fmt.Errorf("supervisor did not start: %s (see %s)", bytes.TrimSpace(said), logTo.Name())
	}
	return cmd.Process.Release()
}

// supervisorEnv is the environment of the supervisor: nothing of the job's, and
// variables that debug the Go runtime or admit to the network if they are set.
func supervisorEnv() []string {
	env := []string{"PATH=/usr/local/bin:/usr/bin:/bin:/usr/sbin:/sbin", "HOME=/"}
	for _, key := range append(fabriccheck.CredentialNames(), "GODEBUG", "GORACE", "GOTRACEBACK", kernel.WithoutEnv) {
		if v := os.Getenv(key); v != "" {
			env = append(env, key+"="+v)
		}
	}
	return env
}

// ownID returns the caller's uid and gid as the users of the machine know them: in a user namespace,
// those of the parent namespace (user_namespaces(7)).
func ownID() (launch.Owner, error) {
	uids, uerr := procfs.UIDMap(procfs.Self)
	gids, gerr := procfs.GIDMap(procfs.Self)
	return launch.Owner{UID: uids.Outside(os.Geteuid()), GID: gids.Outside(os.Getegid())}, errors.Join(uerr, gerr)
}
