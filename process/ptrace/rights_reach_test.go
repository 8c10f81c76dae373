package ptrace

import (
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
)

func TestRightsReach(t *testing.T) {
	const all, boot = 1<<41 - 1, 1 << unix.CAP_SYS_BOOT
	root := image.Rights{Permitted: all, Effective: all, Bounding: all}
	user := image.Rights{UID: [4]uint32{7, 7, 8, 7}, GID: [4]uint32{7, 7, 8, 7}, Groups: []uint32{7}, Bounding: all}
	for name, c := range map[string]struct {
		was   image.Rights
		since func(r *image.Rights)
		back  bool
	}{
		"nothing":                     {user, func(*image.Rights) {}, true},
		"seteuid of root":             {root, func(r *image.Rights) { r.UID, r.Effective = [4]uint32{0, 7, 0, 7}, 0 }, true},
		"setuid of root":              {root, func(r *image.Rights) { r.UID, r.Effective, r.Permitted = [4]uint32{7, 7, 7, 7}, 0, 0 }, false},
		"setuid, capabilities kept":   {root, func(r *image.Rights) { r.UID, r.Secure = [4]uint32{7, 7, 7, 7}, 0x10 }, true},
		"groups of root":              {root, func(r *image.Rights) { r.GID, r.Groups = [4]uint32{7, 7, 7, 7}, []uint32{7} }, true},
		"one capability":              {root, func(r *image.Rights) { r.Permitted &^= boot }, false},
		"bounding set":                {root, func(r *image.Rights) { r.Bounding &^= boot }, false},
		"secure bit":                  {root, func(r *image.Rights) { r.Secure = 1 }, true},
		"locked secure bit":           {root, func(r *image.Rights) { r.Secure = 3 }, false},
		"to the saved user":           {user, func(r *image.Rights) { r.UID = [4]uint32{7, 8, 8, 8} }, true},
		"saved user given up":         {user, func(r *image.Rights) { r.UID[2] = 7 }, false},
		"saved group given up":        {user, func(r *image.Rights) { r.GID[2] = 7 }, false},
		"groups of a user":            {user, func(r *image.Rights) { r.Groups = nil }, false},
		"keep capabilities of a user": {user, func(r *image.Rights) { r.Secure = 0x10 }, true},
		"no_new_privs":                {user, func(r *image.Rights) { r.NoNewPrivs = true }, false},
	} {
		now := c.was
		c.since(&now)
		if got := RightsReach(&now, &c.was); got != c.back {
			t.Errorf("%s: %v", name, got)
		}
	}
}
