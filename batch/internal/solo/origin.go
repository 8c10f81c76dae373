package solo

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/batch/internal/carry"
	"github.com/lampause/lampause/batch/internal/host"
	"github.com/lampause/lampause/engine/sandbox"
	"github.com/lampause/lampause/engine/undo"
	"github.com/lampause/lampause/internal/base/statefile"
	"github.com/lampause/lampause/internal/files/mask"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal/witness"
)

// The file in carry.Around.Step with the sandbox.Origin of a program.
const (
	originName                    = "node.json"
	originFormat statefile.Format = 1
)

// firstSandbox records this node as the program's origin, and starts its namespaces.
func firstSandbox(ctx context.Context, a *carry.Around) (*sandbox.Sandbox, error) {
	o, err := sandbox.Here(ctx, os.Getenv("SLURMD_NODENAME"))
	if err == nil {
		err = originFormat.Save(filepath.Join(a.Step, originName), o)
	}
	if err != nil {
		return nil, err
	}
	return StartNamespace(ctx, sandboxFor(a))
}

// nextSandbox starts namespaces that look like those of the first run.
//
// Expected errors: statefile.ErrNewer; those of namespaceWith.
func nextSandbox(ctx context.Context, a *carry.Around) (n *sandbox.Sandbox, notes []job.Note, err error) {
	var o sandbox.Origin
	spec, path, moved := sandboxFor(a), filepath.Join(a.Step, originName), false
	switch err = originFormat.Load(path, &o); {
	case errors.Is(err, fs.ErrNotExist): // the script of an earlier release has files open below the masks
		spec.Masked, err = nil, nil
	case err == nil:
		moved, err = o.Arrive(ctx)
	}
	if err == nil && moved {
		spec.Origin, err = &o, originFormat.Save(path, &o)
	}
	if err != nil {
		return nil, nil, err
	}
	n, err = namespaceWith(ctx, a.Moved, spec)
	if moved && errors.Is(err, unix.ENOSPC) { // user.max_uts_namespaces
		notes = append(notes, job.Notef(job.NoteState, "the program cannot keep the host name %s: this node allows no UTS namespace (lam doctor tells more)", o.Hostname))
		o.Hostname = ""
		n, err = namespaceWith(ctx, a.Moved, spec)
	}
	if err == nil && len(o.Lost) > 0 && len(a.Files.Dirs) == 0 {
		if err = undo.OpenWithoutJournal(ctx, n.Files); err != nil {
			return nil, nil, errors.Join(err, n.Close())
		}
	}
	return n, notes, err
}

func sandboxFor(a *carry.Around) sandbox.Spec {
	spec := sandbox.Spec{Lasting: a.Script, Kept: witness.Kept{Dirs: []string{a.Temp}}, PIDLimit: a.PIDLimit}
	for _, m := range a.Covers {
		spec.Covers = append(spec.Covers, sandbox.Bind(m))
	}
	if a.Script || job.Within(host.Resolved(a.Ledger), a.Dirs) { // a script may have left the submit directory
		spec.Masked = mask.Choose(a.Ledger, a.Dirs)
	}
	return spec
}
