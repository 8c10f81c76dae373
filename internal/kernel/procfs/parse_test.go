package procfs

import (
	"os"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
)

func TestParseMaps(t *testing.T) {
	const text = `55d0c8a00000-55d0c8a02000 r--p 00001000 fd:01 1234                       /usr/bin/a b\012c
Size:                  8 kB
VmFlags: rd mr mw me sd
7f0000000000-7f0000001000 rw-s 00000000 00:05 77                         /dev/zero (deleted)
Swap:                  4 kB
SwapPss:               0 kB
7ffd00000000-7ffd00021000 rw-p 00000000 00:00 0                          [stack]
VmFlags: rd wr mr mw me gd ac
7f1000000000-7f1000001000 ---p 00000000 00:00 0
`
	got, err := ParseMaps([]byte(text))
	if err != nil {
		t.Fatal(err)
	}
	want := []Map{
		{
			Range: kernel.Range{Start: 0x55d0c8a00000, End: 0x55d0c8a02000}, Prot: unix.PROT_READ, Offset: 0x1000,
			Dev: unix.Mkdev(0xfd, 1), Ino: 1234, Path: "/usr/bin/a b\nc", Flags: []string{"rd", "mr", "mw", "me", "sd"},
		},
		{
			Range: kernel.Range{Start: 0x7f0000000000, End: 0x7f0000001000}, Prot: 3, Shared: true,
			Dev: unix.Mkdev(0, 5), Ino: 77, Path: "/dev/zero", Gone: true, Swap: 4096,
		},
		{
			Range: kernel.Range{Start: 0x7ffd00000000, End: 0x7ffd00021000}, Prot: 3, Path: "[stack]",
			Flags: []string{"rd", "wr", "mr", "mw", "me", "gd", "ac"},
		},
		{Range: kernel.Range{Start: 0x7f1000000000, End: 0x7f1000001000}},
	}
	if d := cmp.Diff(want, got); d != "" {
		t.Error(d)
	}
}

// TestParseSelf parses what this kernel says of the test itself.
func TestParseSelf(t *testing.T) {
	pid := os.Getpid()
	maps, err := SMaps(pid)
	if err != nil || len(maps) == 0 || len(maps[0].Flags) == 0 {
		t.Errorf("smaps: %d mappings, %v", len(maps), err)
	}
	st, err := ReadStatus(pid)
	if err != nil || st.Tgid != pid || st.PPid != os.Getppid() || st.UID[0] != os.Getuid() {
		t.Errorf("status: %+v, %v", st, err)
	}
	stat, err := ReadStat(pid)
	if err != nil || stat.PPid != os.Getppid() || stat.StartStack == 0 {
		t.Errorf("stat: %+v, %v", stat, err)
	}
	fds, err := FDs(pid)
	if err != nil || len(fds) == 0 {
		t.Errorf("descriptors: %v, %v", fds, err)
	}
	if _, err := ReadFDInfo(pid, fds[0]); err != nil {
		t.Error(err)
	}
}

func TestParseFDInfo(t *testing.T) {
	const text = "pos:\t0\nflags:\t02000002\nmnt_id:\t15\nino:\t1038\n" +
		"tfd:        8 events:       19 data: 7f12deadbeef  pos:0 ino:1b sdev:9\n" +
		"tfd:        9 events: 40000001 data:            3  pos:12 ino:40e sdev:f\n"
	got, err := ParseFDInfo([]byte(text))
	if err != nil {
		t.Fatal(err)
	}
	want := &FDInfo{Flags: unix.O_CLOEXEC | unix.O_RDWR, Ino: 1038, MountID: 15, Epoll: []EpollTarget{
		{FD: 8, Events: 0x19, Data: 0x7f12deadbeef, Ino: 0x1b, Dev: 9},
		{FD: 9, Events: 0x40000001, Data: 3, Pos: 12, Ino: 0x40e, Dev: 15},
	}}
	if d := cmp.Diff(want, got); d != "" {
		t.Error(d)
	}
	timer, err := ParseFDInfo([]byte("clockid: 1\nticks: 2\nsettime flags: 01\nit_value: (0, 49406829)\nit_interval: (1, 0)\n"))
	if err != nil || !timer.Timerfd || timer.TimerTicks != 2 || timer.TimerValueNS != 49406829 || timer.TimerIntvlNS != 1e9 {
		t.Errorf("timerfd: %+v, %v", timer, err)
	}
	got, err = ParseFDInfo([]byte("inotify wd:4e ino:3c4a3 sdev:fe00000 mask:84000100 ignored_mask:0 fhandle-bytes:8 fhandle-type:1 f_handle:a3c4030000000000\n" +
		"inotify wd:1 ino:3 sdev:6 mask:200 ignored_mask:0 \n"))
	want = &FDInfo{Watches: []Watch{
		{WD: 78, Mask: 0x84000100, File: WatchedFile{Ino: 0x3c4a3, Dev: 0xfe00000, HandleType: 1, Handle: "\xa3\xc4\x03\x00\x00\x00\x00\x00"}},
		{WD: 1, Mask: 0x200, File: WatchedFile{Ino: 3, Dev: 6}},
	}}
	if d := cmp.Diff(want, got); d != "" || err != nil {
		t.Errorf("inotify: %s, %v", d, err)
	}
}

func FuzzParseMaps(f *testing.F) {
	f.Add([]byte("00400000-00452000 r-xp 00000000 08:02 173521 /usr/bin/dbus-daemon\nVmFlags: rd ex\n"))
	f.Add([]byte("-  - -:\n"))
	f.Fuzz(func(t *testing.T, b []byte) {
		maps, err := ParseMaps(b)
		for _, m := range maps {
			if err == nil && m.Start >= m.End {
				t.Errorf("mapping %+v accepted", m)
			}
		}
	})
}

func FuzzParseStatus(f *testing.F) {
	f.Add([]byte("Name:\tcat\nState:\tR (running)\nUid:\t0\t0\t0\t0\nNSpid:\t12\t1\nSigBlk:\t0000000000000000\nRssAnon:\t 12 kB\n"))
	f.Fuzz(func(t *testing.T, b []byte) {
		if s, err := ParseStatus(b); err == nil {
			_ = s.Inner()
		}
	})
}

func FuzzParseStat(f *testing.F) {
	if b, err := os.ReadFile("/proc/self/stat"); err == nil {
		f.Add(b)
	}
	f.Add([]byte("1 (a) b) R 1"))
	f.Add([]byte("12 (lamd) S 1 2 3 4 5 6 7 8 9 10 11 12 13 14 15 16 17 18 777 20"))
	f.Add([]byte(")"))
	f.Fuzz(func(t *testing.T, b []byte) {
		if s, err := ParseStat(b); err == nil && s == nil {
			t.Error("neither a result nor an error")
		}
	})
}

func FuzzParseFDInfo(f *testing.F) {
	f.Add([]byte("pos:\t0\nflags:\t02\ntfd: 1 events: 1 data: 1 pos:0 ino:1 sdev:1\n"))
	f.Add([]byte("it_value: (0,\n"))
	f.Add([]byte("inotify wd:1 ino:3 sdev:6 mask:200 ignored_mask:0 fhandle-bytes:1 fhandle-type:1 f_handle:a3\n"))
	f.Fuzz(func(t *testing.T, b []byte) {
		if i, err := ParseFDInfo(b); err == nil && i == nil {
			t.Error("neither a result nor an error")
		}
	})
}

func TestParseSyscall(t *testing.T) {
	nr, args, rip, ok := ParseSyscall("232 0x3 0x7ffd10 0x4 0x7d0 0x0 0x8 0x7ffd00 0x7f0000108613\n")
	if !ok || nr != 232 || args != [6]uint64{3, 0x7ffd10, 4, 2000, 0, 8} || rip != 0x7f0000108613 {
		t.Errorf("got %d %x %x %v", nr, args, rip, ok)
	}
	for _, text := range []string{"", "running\n", "-1 0x7ffd00 0x7f00\n", "232 0x3 x 0x4 0x7d0 0x0 0x8 0x7ffd00 0x7f\n"} {
		if _, _, _, ok := ParseSyscall(text); ok {
			t.Errorf("%q was taken for a call", text)
		}
	}
}

func TestParseSched(t *testing.T) {
	const head = "sleep (14518, #threads: 1)\n-----\n"
	const ran, sleeps = "se.exec_start     :    185697.713027\n", "nr_voluntary_switches   :   7\n"
	got, err := parseSched([]byte(head + ran + "se.vruntime : 1.5\n" + sleeps))
	if want := (Sched{Ran: 185697713027, Sleeps: 7}); err != nil || got != want {
		t.Errorf("got %+v, %v; want %+v", got, err, want)
	}
	for _, text := range []string{head, head + ran, head + sleeps, head + "se.exec_start : soon\n" + sleeps} {
		if got, err := parseSched([]byte(text)); err == nil {
			t.Errorf("%q gave %+v", text, got)
		}
	}
}

func TestParseStartTime(t *testing.T) {
	tail := " 1 2 3 4 5 6 7 8 9 10 11 12 13 14 15 16 17 18 777" + strings.Repeat(" 0", 30)
	for _, tc := range []struct {
		stat string
		want uint64
		ok   bool
	}{
		{"12 (lamd) S" + tail, 777, true},
		{"12 (a) b) (c) S" + tail, 777, true},
		{"12 (lamd) Z" + tail, 777, true},
		{"12 (lamd) S 1 2", 0, false},
		{"nonsense", 0, false},
	} {
		got, err := ParseStat([]byte(tc.stat))
		if (err == nil) != tc.ok || tc.ok && got.StartTicks != tc.want {
			t.Errorf("%q: %+v, %v", tc.stat, got, err)
		}
	}
	if st, err := ReadStat(Self); err != nil || st.StartTicks == 0 {
		t.Errorf("own start time: %+v, %v", st, err)
	}
}

func TestInnermostPID(t *testing.T) {
	for status, want := range map[string]int{
		"Name:\tx\nNSpid:\t4711\t12\t3\nThreads:\t1\n": 3,
		"NSpid:\t9\n":     9,
		"NSpid:\n":        0,
		"Name:\tx\n":      0,
		"NSpid:\t1\tzwei": 0,
	} {
		got := 0
		if st, err := ParseStatus([]byte(status)); err == nil {
			got = st.Inner()
		}
		if got != want {
			t.Errorf("%q: %d, want %d", status, got, want)
		}
	}
}

func TestOutsideID(t *testing.T) {
	m, err := parseIDMap([]byte("         0       1500          1\n      1000     100000      65536\n"))
	for in, want := range map[int]int{0: 1500, 1000: 100000, 1234: 100234, 5: 5} {
		if got := m.Outside(in); got != want || err != nil {
			t.Errorf("%d is %d (%v), want %d", in, got, err, want)
		}
	}
	if initial, _ := parseIDMap([]byte("0 0 4294967295\n")); !initial.Complete() || m.Complete() {
		t.Errorf("only the first of %v and %v is complete", initial, m)
	}
}

func TestParseMounts(t *testing.T) {
	const text = `36 35 0:53 /a\134b /my\040home\040 rw,noexec shared:4 master:1 - nfs4 server:/x\040y rw,vers=4.2
37 35 254:1 / /tmp ro - tmpfs  rw
38 35 0:1 / /cut
`
	want := []Mount{
		{36, 35, 4, 0, 53, `/a\b`, "/my home ", "rw,noexec", "nfs4", "server:/x y", "rw,vers=4.2"},
		{37, 35, 0, 254, 1, "/", "/tmp", "ro", "tmpfs", "", "rw"},
	}
	if d := cmp.Diff(want, ParseMounts([]byte(text))); d != "" {
		t.Error(d)
	}
}
