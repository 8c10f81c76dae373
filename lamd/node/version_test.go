package node

import (
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"testing"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/internal/base/statefile"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/test/formattest"
)

func TestSpecVersions(t *testing.T) {
	m, s := testPods(t)
	pod := startOne(t, m, s, specOf(7, 4))
	dir := m.podDir(podOf(7))
	path := filepath.Join(dir, specFile)
	written, err := readSpec(dir)
	formattest.Must(t, err)
	formattest.Must(t, statefile.ReplaceJSON(path, struct {
		podapi.PodSpec
		Version int `json:"version"`
	}{written, 1}))
	formattest.Versions(t, path, "version", job.Incarnation(4), func() (job.Incarnation, error) {
		spec, err := readSpec(dir)
		return spec.Incarnation, err
	})
	formattest.Refused(t, path, func() error { _, err := restarted(t, m).claim(t.Context()); return err })
	if !pod.alive() {
		t.Error("the pod was ended")
	}
}

func TestArchiveVersion(t *testing.T) {
	a, id := &archive{dir: t.TempDir()}, podOf(7)
	formattest.Write(t, a.path(id), formattest.Newer+"\n")
	formattest.Refused(t, a.path(id), func() error { return a.forget(id) }, func() error {
		w := httptest.NewRecorder()
		a.serve(w, httptest.NewRequest(http.MethodGet, "/", nil), id)
		return apierror.Read(w.Result())
	})
}
