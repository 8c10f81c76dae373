package solo

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"strings"

	"github.com/lampause/lampause/engine/sandbox"
	"github.com/lampause/lampause/engine/undo"
	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal"
)

// filesEnv is an environment variable of the init of a program's namespaces, from which other lam
// processes learn about the program's files. The program itself does not have it.
const filesEnv = "LAMPAUSE_FILES"

// covered says which files are rolled back with a program. It is stored in filesEnv and in the program's images.
type covered struct {
	Files journal.Config `json:"files"`
	Why   string         `json:"why,omitempty"`   // why files are not rolled back, for the user
	Epoch job.Epoch      `json:"epoch,omitempty"` // of the journal that belongs to an image; 0: none

	Unrecorded bool `json:"unrecorded,omitempty"` // in an image: a journal was wanted, and there was none

	Own      []string      `json:"own,omitempty"`      // in an image: directories whose contents it holds
	Findings []job.Note    `json:"findings,omitempty"` // in an image: those of the rollbacks and restarts before it
	Log      findingsLog   `json:"log,omitempty"`      // in filesEnv
	Root     int           `json:"root,omitempty"`     // in filesEnv: the pid of the program inside its namespace
	Table    tableFile     `json:"table,omitempty"`    // in filesEnv
	Relay    sandbox.Relay `json:"relay,omitempty"`    // in filesEnv

	served []io.Closer // keep Log, Table and Relay
	ran    bool        // the program has run under this command
	final  bool        // the program has ended by itself
}

// coveredBy reads the state in an image.
func coveredBy(state []byte) (c covered, err error) {
	if len(state) > 0 {
		err = image.Decode("which files go back", state, &c)
	}
	return c, err
}

// coveredAround reads filesEnv from the init above process pid.
func coveredAround(pid int) (c covered, init int, err error) {
	if init, err = initOf(pid); init == 0 || err != nil {
		return c, 0, nil //nolint:nilerr // the code that inspects the process reports it
	}
	env, err := procfs.Environ(init)
	if errors.Is(err, fs.ErrPermission) {
		c.Why = fmt.Sprintf("whether files go back with the program is not known: %v", err)
	}
	for _, v := range env {
		if text, ok := strings.CutPrefix(v, filesEnv+"="); ok {
			if c, err = coveredBy([]byte(text)); err != nil {
				return c, init, err
			}
		}
	}
	return c, init, nil
}

// start makes namespaces for a program whose files are covered. It is not an error if their changes
// cannot be witnessed; the result none then says why.
func (c *covered) start(ctx context.Context, root int) (n *sandbox.Sandbox, none, err error) {
	defer func() {
		if err != nil {
			c.closeServed()
		}
	}()
	for name, to := range map[string]*memoryFile{findingsName: (*memoryFile)(&c.Log), tableName: (*memoryFile)(&c.Table)} {
		var file *os.File
		if *to, file, err = newMemoryFile(name); err != nil {
			return nil, nil, err
		}
		c.served = append(c.served, file)
	}
	c.Relay = sandbox.NewRelay()
	text, err := json.Marshal(covered{Files: c.Files, Why: c.Why, Log: c.Log, Root: root, Table: c.Table, Relay: c.Relay})
	if err != nil {
		return nil, nil, err
	}
	if n, err = StartNamespace(ctx, sandbox.Spec{PIDLimit: job.DrawPIDs(procfs.PIDMax(), os.Environ()).Limit()}, filesEnv+"="+string(text)); err != nil {
		return nil, nil, err
	}
	listener, err := c.Relay.Serve(context.WithoutCancel(ctx), n)
	if err != nil {
		return nil, nil, errors.Join(err, n.Close())
	}
	c.served = append(c.served, listener)
	files, none, err := watch(ctx, n, c.Files, nil, "")
	switch {
	case err != nil:
		return nil, nil, errors.Join(err, n.Close())
	case none == nil || len(c.Files.Dirs) == 0:
		return n, nil, nil
	}
	return n, errors.New(files.Unprotected(none)), nil
}

func (c *covered) closeServed() {
	for _, one := range c.served {
		_ = one.Close() // nothing is on a disk
	}
}

// unseen removes journals that no witness keeps up to date, so that no checkpoint relies on them.
func (c *covered) unseen(none error) (note string) {
	return errors.Join(none, journal.Remove(c.Files)).Error()
}

// await attends the program in n, and turns its end into our exit code. The arguments are those of attend.
func (c *covered) await(ctx context.Context, n *sandbox.Sandbox, inner, outer int, signals <-chan os.Signal) error {
	ws, err := attend(ctx, n, inner, outer, signals)
	c.ran, c.final = true, err == nil && !ws.Signaled()
	if err != nil {
		return err
	}
	findings, err := c.Log.read()
	return cmp.Or(verdict(ExitCode(ws), append(findings, undo.ListFindings(ctx, n.Files)...)), err)
}

// end removes the journals if the files are final or no image can need them, and else records the stop.
// Nothing runs in the namespaces any more.
func (c *covered) end() {
	c.closeServed()
	if len(c.Files.Dirs) == 0 || !c.final && undo.Begun(c.Files) {
		if c.ran {
			warnUnrecorded(undo.RecordStop(c.Files))
		}
		return
	}
	if err := journal.Remove(c.Files); err != nil {
		_, _ = fmt.Fprintln(os.Stderr, "lam: old journals of files stay:", err) // no reason for another exit code
	}
}
