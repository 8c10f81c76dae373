package unmapped

import (
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

func aclOf(all ...entry) []byte {
	acl, _ := binary.Append([]byte{2, 0, 0, 0}, binary.LittleEndian, all)
	return acl
}

// forColleague is a list that lets only the owner and one user write, although its mask shows as group bits.
func forColleague(uid uint32) []byte {
	const mask, none = 0x10, 1<<32 - 1
	return aclOf(entry{tagOwner, 6, none}, entry{tagUser, 6, uid}, entry{tagOwningGroup, 4, none}, entry{mask, 6, none}, entry{tagOther, 0, none})
}

func TestLists(t *testing.T) {
	known, hidden := forColleague(4300), forColleague(1<<32-1)
	if ModeOf(known) != 0o640 || !HasIDs(DefaultACL, known) || HasIDs("user.a", known) || HasIDs(AccessACL, aclOf(entry{Tag: tagOwner})) {
		t.Errorf("mode %o", ModeOf(known))
	}
	if !SameXattr(AccessACL, hidden, known) || SameXattr(AccessACL, forColleague(4301), known) || SameXattr("user.a", hidden, known) {
		t.Error("only an id that an earlier release has recorded as -1 stands for any")
	}
}

// FuzzLists: whatever a program passes as a list, the mode for any group gives that group no more than others.
func FuzzLists(f *testing.F) {
	for _, size := range []int{0, 3, 4, 11, 44} {
		f.Add(forColleague(1)[:size])
	}
	f.Fuzz(func(t *testing.T, acl []byte) {
		mode := ModeOf(acl)
		if safe := ForAnyGroup(mode); safe&^mode != 0 || safe>>3&^safe&7 != 0 || safe&0o707 != mode&0o707 || !SameXattr(AccessACL, acl, acl) {
			t.Errorf("%o becomes %o", mode, safe)
		}
	})
}

// inherit makes this process a client, as Pass does for a child.
func inherit(t *testing.T, socket *os.File) {
	var cmd exec.Cmd
	Pass(&cmd, socket)
	_, inode, _ := strings.Cut(cmd.Env[len(cmd.Env)-1], ":")
	t.Setenv(string(socketEnv), fmt.Sprintf("%d:%s", socket.Fd(), inode))
}

func TestServer(t *testing.T) {
	socket, err := StartHere()
	file := filepath.Join(t.TempDir(), "file")
	if err := errors.Join(err, os.WriteFile(file, nil, 0o600)); err != nil {
		t.Fatal(err)
	}
	inherit(t, socket)
	acl := forColleague(uint32(os.Geteuid()))
	err = Setxattr(file, AccessACL, acl, 0)
	if got, unread := Getxattr(file, AccessACL); !Served() || errors.Join(err, unread) != nil || !slices.Equal(got, acl) {
		t.Errorf("%x: %v, %v", got, err, unread)
	}
	if err := Setxattr(file, DefaultACL, acl, 0); !errors.Is(err, unix.EACCES) {
		t.Errorf("a default list for a file: %v", err)
	}
	if socket.Close(); Served() {
		t.Error("the variable counts without the socket")
	}
}

// Without its server a call fails. It does not return a list whose ids may be hidden.
func TestServerGone(t *testing.T) {
	ours, theirs, err := socketPair(unix.SOCK_SEQPACKET)
	file := filepath.Join(t.TempDir(), "file")
	if err := errors.Join(err, theirs.Close(), os.WriteFile(file, nil, 0o600), Setxattr(file, AccessACL, forColleague(uint32(os.Geteuid())), 0)); err != nil {
		t.Fatal(err)
	}
	defer ours.Close()
	inherit(t, ours)
	if _, err := Getxattr(file, AccessACL); !errors.Is(err, unix.EIO) {
		t.Error(err)
	}
}

// A file can change again within one tick of its ctime, so only settled versions are remembered.
func TestRemembered(t *testing.T) {
	var r remembered[int]
	var got []int
	recent := time.Now().Unix() + 3600
	for i, ctime := range []int64{1, 1, 2, recent, recent} {
		got = append(got, r.get(Version{Ctime: unix.Timespec{Sec: ctime}}, func() int { return i }))
	}
	if !slices.Equal(got, []int{0, 0, 2, 3, 4}) {
		t.Error(got)
	}
}
