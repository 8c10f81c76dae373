package images

import (
	"io"
	"path/filepath"
	"testing"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/peer/nodeapi"
	"github.com/lampause/lampause/test/formattest"
	"github.com/lampause/lampause/test/progtest"
)

func TestRunsVersions(t *testing.T) {
	dir := t.TempDir()
	_, err := beat(dir, "life", ended, []job.Epoch{3})
	formattest.Must(t, err)
	formattest.Versions(t, filepath.Join(dir, runsName), "version", []job.Epoch{3}, func() ([]job.Epoch, error) {
		r, err := runs(dir)
		return r.Epochs, err
	})
}

func TestSharedDirectoryVersions(t *testing.T) {
	for _, name := range []string{keyName, runsName} {
		dir := stored(t).dir
		path := filepath.Join(dir, name)
		formattest.Write(t, path, formattest.Newer)
		before := progtest.Tree(t, dir)
		for _, op := range []nodeapi.SharedOp{
			nodeapi.SharedClaim, nodeapi.SharedBeat, nodeapi.SharedTake, nodeapi.SharedSave, nodeapi.SharedSeal, nodeapi.SharedLook,
		} {
			formattest.Names(t, serveOwner(t.Context(), nodeapi.SharedRequest{Op: op, Dir: dir, Job: 7, Life: "next"}, io.Discard), path)
		}
		if after := progtest.Tree(t, dir); after != before {
			t.Errorf("%s: changed:%s", name, progtest.Difference(before, after))
		}
	}
}
