package journal

import (
	"errors"
	"maps"
	"os"
	"testing"

	"github.com/lampause/lampause/internal/files/writelog"
)

func TestWritesAreLoggedWithoutAnEpoch(t *testing.T) {
	r, dir := newRig(t), t.TempDir()
	r.ok(errors.Join(os.WriteFile(r.at("old").Name, []byte("1"), 0o600), LogWrites(r.j.Config, dir)))
	r.patch("old", "2")
	r.create("next", "1")
	r.rename("next", "state")
	r.create("tmp", "1")
	r.unlink("tmp")
	want := writelog.Log{r.at("old").Name: true, r.at("next").Name: false, r.at("state").Name: true, r.at("tmp").Name: false}
	if got, err := writelog.Read(dir); err != nil || !maps.Equal(got, want) {
		t.Error(got, err)
	}
}
