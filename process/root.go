package process

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/lampause/lampause/image"
)

// inside returns the name that path has for a process with a root directory of its own, and
// whether it has one at all.
func inside(root, path string) (string, bool) {
	rest, ok := strings.CutPrefix(path, root)
	if !ok || rest != "" && rest[0] != '/' {
		return "", false
	}
	return cmp.Or(rest, "/"), true
}

// checkRoot refuses process pid if its root directory has changed, or if it would need access
// outside of its root directory. Source: chroot(2).
func checkRoot(pid int, have, want *image.Process) error {
	if have.Root != want.Root {
		return fmt.Errorf("its root directory has become %s since the checkpoint", cmp.Or(have.Root, "/"))
	}
	if have.Root == "" {
		return nil
	}
	if _, ok := inside(have.Root, want.Cwd); !ok && have.Cwd != want.Cwd && want.CwdEntry == 0 {
		return fmt.Errorf("it has left %s since the checkpoint, which is outside of its root directory", want.Cwd)
	}
	maps, err := Unmapped(pid, want)
	for i := range maps {
		src, _ := sourceOf(&maps[i])
		if _, ok := inside(have.Root, src.path); !ok && src.path != "" {
			return fmt.Errorf("it has unmapped %s since the checkpoint, which is outside of its root directory", src.path)
		}
	}
	return err
}
