package migrate

import (
	"strings"
	"testing"

	"github.com/lampause/lampause/image"
)

func TestWhatIsBuiltAhead(t *testing.T) {
	a := Ahead{Private: "/dev/shm", Covered: func(path string) bool { return strings.HasPrefix(path, "/work/") }}
	object := func(kind image.ObjectKind, name string) image.Manifest {
		return image.Manifest{Objects: []image.Object{{Kind: kind, Name: name}}}
	}
	mapped := func(kind image.MapKind, path string) image.Manifest {
		return image.Manifest{Processes: []image.Process{{Maps: []image.Mapping{{Kind: kind, File: &image.MappedFile{Path: path}}}}}}
	}
	for name, c := range map[string]struct {
		m    image.Manifest
		want bool
	}{
		"a memfd":                   {object(image.ObjectMemfd, "heap"), true},
		"shared memory of the pod":  {object(image.ObjectShm, "/dev/shm/ring"), true},
		"a file that is written":    {object(image.ObjectMapped, "/scratch/db"), false},
		"a deleted file elsewhere":  {object(image.ObjectDeleted, "/work/tmp"), false},
		"a name to move away":       {object(image.ObjectAbsent, "/work/db-journal"), false},
		"a library of the job":      {mapped(image.MapPrivate, "/work/lib.so"), true},
		"a shared file of the host": {mapped(image.MapSharedFile, "/usr/lib/gconv.cache"), true},
		"a shared file of the job":  {mapped(image.MapSharedFile, "/work/table"), false},
		"a directory elsewhere":     {image.Manifest{Places: []image.Place{{Path: "/tmp/x"}}}, false},
		"a terminal":                {image.Manifest{Processes: []image.Process{{Terminal: 1}}}, false},
	} {
		if got := a.suits(&c.m); got != c.want {
			t.Errorf("%s: %t", name, got)
		}
	}
}
