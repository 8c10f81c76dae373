package local

import (
	"errors"
	"testing"

	"github.com/lampause/lampause/internal/apierror"
	"github.com/lampause/lampause/internal/paths"
	"github.com/lampause/lampause/job"
)

func TestDeprecatedRefused(t *testing.T) {
	_, err := Find(t.Context(), paths.Dirs{Runtime: t.TempDir(), State: t.TempDir()})
	var r *Refused
	if !errors.As(err, &r) {
		t.Fatalf("Find without a cluster: %v, want a *Refused", err)
	}
	if r.ExitCode() != job.ExitNoNodes || !errors.Is(r, ErrNoCluster) || r.Error() != err.Error() {
		t.Errorf("got exit %d and %q for %q", r.Exit, r, err)
	}
	if code := apierror.CodeOf(err); code != apierror.Refused {
		t.Errorf("code %q, want %q", code, apierror.Refused)
	}
}
