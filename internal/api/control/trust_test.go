package control

import "testing"

func TestTrusted(t *testing.T) {
	for _, c := range []struct {
		me, owner, peer int
		want            bool
		what            string
	}{
		{1500, 1500, 1500, true, "a cluster of one's own"},
		{1500, 0, 0, true, "root's, for all users"},
		{0, 1500, 1500, true, "root at a user's cluster"},
		{0, 0, 0, true, "root's own"},
		{1500, 1500, 1600, false, "somebody else serves in my directory"},
		{1500, 1600, 1600, false, "a directory that was prepared"},
		{0, 1500, 1600, false, "somebody else serves in a user's directory"},
		{0, 0, 1600, false, "somebody else serves in root's directory"},
	} {
		if got := trusted(c.me, c.owner, c.peer); got != c.want {
			t.Errorf("%s: %v", c.what, got)
		}
	}
}
