package journal

import (
	"errors"
	"os"
	"path/filepath"
	"strconv"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel/procfs"
)

func TestTemporaryFileOfACacheComesBack(t *testing.T) {
	for name, finish := range map[string]func(own, cache *rig){
		"removed":   func(_, cache *rig) { cache.unlink("tmp/part"); cache.rmdir("tmp") },
		"renamed":   func(_, cache *rig) { cache.rename("tmp/part", "entry") },
		"delivered": func(own, cache *rig) { own.move(cache.at("tmp/part").Name, own.at("result").Name) },
	} {
		for _, inHome := range []bool{false, true} {
			t.Run(name+"/"+strconv.FormatBool(inHome), func(t *testing.T) {
				own, cache := following(t, filepath.Join(t.TempDir(), ".cache"))
				if inHome {
					cache.dir = own.at(".cache").Name
				}
				part := cache.at("tmp/part").Name
				own.ok(os.MkdirAll(filepath.Dir(part), 0o755))
				f, err := os.Create(part)
				own.ok(err)
				_, err = f.WriteString("half")
				own.begin(1, Writer{File: procfs.OwnFD(int(f.Fd())), Update: true})
				own.ok(errors.Join(err, f.Close()))
				for _, claim := range []string{"a", "b"} { // the second time without a beginning, as after a restart
					finish(own, cache)
					if found, err := Conflicts(own.j.Config, 1); err != nil || len(found) > 0 || !own.j.Pending(1, part) {
						t.Errorf("conflicts %v, %v; or it is not pending", found, err)
					}
					own.ok(own.j.Close())
					own.j = journalWith(t, own.j.Config)
					cache.j = own.j
					notes := own.back(1, claim)
					if text, err := os.ReadFile(part); string(text) != "half" || len(notes) > 0 || unix.Access(own.at("result").Name, unix.F_OK) == nil {
						t.Errorf("%q, %v; notes %q; or the result stays", text, err, notes)
					}
				}
			})
		}
	}
}
