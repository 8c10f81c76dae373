package socket

import (
	"encoding/binary"
	"errors"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/job"
)

// m makes a mark: state, write_seq, rcv_nxt.
func m(local, remote string, state uint8, seqs ...int) Mark {
	seqs = append(seqs, 0, 0)
	return Mark{Flow: Flow{Local: local, Remote: remote}, State: state, WriteSeq: uint32(seqs[0]), RcvNxt: uint32(seqs[1])}
}

type pods = map[job.PodIndex][]Mark

func TestPair(t *testing.T) {
	const a, b, lo, lo2 = "10.0.0.1:1", "10.0.0.2:2", "127.0.0.1:1", "127.0.0.1:2"
	const est, wait = stateEstablished, stateCloseWait
	tests := []struct {
		name string
		in   pods
		want string // part of the refusal; empty: fits
	}{
		{"nothing", pods{0: nil, 1: nil}, ""},
		{"freeze", pods{0: {m(a, b, est)}, 1: {m(b, a, est)}}, ""},
		{"fits", pods{0: {m(a, b, est, 100, 50)}, 1: {m(b, a, est, 50, 95)}}, ""},
		{"fits all received", pods{0: {m(a, b, est, 100, 50)}, 1: {m(b, a, est, 50, 100)}}, ""},
		{"fits around zero", pods{0: {m(a, b, est, 5, 50)}, 1: {m(b, a, est, 50, -3)}}, ""},
		{"same pod", pods{3: {m(a, b, est), m(b, a, est)}}, ""},
		{"itself", pods{0: {m(a, a, est, 7, 6)}}, ""},
		{"loopback", pods{0: {m(lo, lo2, est), m(lo2, lo, est)}, 1: {m(lo, lo2, est), m(lo2, lo, est)}}, ""},
		{"loopback across", pods{0: {m(lo, lo2, est)}, 1: {m(lo2, lo, est)}}, "no process of the job"},
		{"unpaired", pods{0: {m(a, b, est)}, 1: nil}, "no process of the job"},
		{"unpaired, own stream ended", pods{0: {m(a, b, stateFinWait2)}, 1: nil}, "no process of the job"},
		{"peer closed", pods{0: {m(a, b, wait)}, 1: nil}, ""},
		{"peer closed, then we", pods{0: {m(a, b, stateLastAck)}}, ""},
		{"connecting", pods{0: {m(a, b, stateSynSent)}}, "set up"},
		{"connecting to one", pods{0: {m(a, b, stateSynSent)}, 1: {m(b, a, est)}}, "set up"},
		{"twice", pods{0: {m(a, b, est)}, 1: {m(b, a, est)}, 2: {m(b, a, est)}}, "two sockets"},
		{"half closed", pods{0: {m(a, b, stateFinWait2, 9, 4)}, 1: {m(b, a, wait, 4, 9)}}, ""},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			got, err := Pair(tt.in)
			if tt.want == "" {
				must(t, err)
				return
			}
			var r *Refusal
			if !errors.As(err, &r) || !r.Retry() || !strings.Contains(err.Error(), tt.want) || got != nil {
				t.Fatalf("got %v, %v; want a refusal with %q", got, err, tt.want)
			}
		})
	}
}

func TestPairGivesOtherEnds(t *testing.T) {
	const a, b, c = "10.0.0.1:1", "10.0.0.2:2", "10.0.0.3:3"
	ab, ba := m(a, b, stateEstablished, 1, 2), m(b, a, stateEstablished, 2, 1)
	ac, ca := m(a, c, stateEstablished, 3, 4), m(c, a, stateEstablished, 4, 3)
	dead := m(a, "10.0.0.9:9", stateCloseWait, 1, 1)
	got, err := Pair(pods{0: {ab, dead, ac}, 1: {ba}, 2: {ca}})
	must(t, err)
	if d := cmp.Diff(pods{0: {ba, ca}, 1: {ab}, 2: {ac}}, got, cmp.AllowUnexported(Mark{})); d != "" {
		t.Fatal(d)
	}
}

func TestEncodeMarks(t *testing.T) {
	want := []Mark{m("10.0.0.1:1", "10.0.0.2:2", stateEstablished, 1, 2)}
	packed, err := EncodeMarks(want)
	must(t, err)
	if got, err := DecodeMarks(packed); err != nil || !cmp.Equal(got, want, cmp.AllowUnexported(Mark{})) {
		t.Errorf("%v, %v", got, err)
	}
	if _, err := DecodeMarks(packed[:len(packed)-1]); err == nil {
		t.Error("marks that were cut short are accepted")
	}
}

func TestTrim(t *testing.T) {
	const a, b = "10.0.0.1:1", "10.0.0.2:2"
	rec := func(eof bool) *Record {
		return &Record{Ends: []End{
			{TCP: &image.TCPEnd{Local: a, Remote: b, SendSeq: 0xfffffffe, Send: []byte("01234567"), EOF: eof}},
			{TCP: &image.TCPEnd{Local: a, State: stateListen}},
		}}
	}
	for _, tt := range []struct {
		received int // sequence number
		want     string
		ok       bool
	}{{-2, "01234567", true}, {-1, "1234567", true}, {0, "234567", true}, {6, "", true}, {7, "", false}, {-3, "", false}} {
		r := rec(false)
		peers := []Mark{m(b, a, stateEstablished, 0, tt.received)}
		err := r.Trim(peers)
		if (err == nil) != tt.ok {
			t.Fatalf("received %d: %v", tt.received, err)
		}
		if err != nil {
			continue
		}
		must(t, r.Trim(peers))
		if e := r.Ends[0].TCP; string(e.Send) != tt.want || e.SendSeq != uint32(tt.received) || e.PeerGone {
			t.Errorf("received %d: %q at %d", tt.received, e.Send, e.SendSeq)
		}
		if r.Bytes() != int64(len(tt.want)) {
			t.Errorf("%d bytes", r.Bytes())
		}
	}
	if err := rec(false).Trim(nil); err == nil {
		t.Error("an open end without a peer was taken")
	}
	r := rec(true)
	must(t, r.Trim(nil))
	if e := r.Ends[0].TCP; !e.PeerGone || len(e.Send) != 0 || e.SendSeq != 6 {
		t.Errorf("end of a gone peer: %+v", e)
	}
}

func TestDescriptions(t *testing.T) {
	l := End{Flags: 2, TCP: &image.TCPEnd{State: stateListen, Cookie: 5}}
	c := End{Flags: 2048, TCP: &image.TCPEnd{State: stateEstablished, Cookie: 6}}
	list := []image.Description{{Kind: image.FDPipe}, l.Description(), c.Description()}
	if list[1].Kind != image.FDListener || list[2].Kind != image.FDTCP {
		t.Fatalf("kinds %v %v", list[1].Kind, list[2].Kind)
	}
	r := FromDescriptions(list)
	if d := cmp.Diff([]End{l, c}, r.Ends); d != "" {
		t.Fatal(d)
	}
	if r.Find(6) != c.TCP || r.Find(7) != nil {
		t.Fatal("Find")
	}
}

// FuzzPairMarks gives Pair anything: it must answer.
func FuzzPairMarks(f *testing.F) {
	f.Add([]byte("0123456789012345678901234567890123456789"))
	f.Fuzz(func(t *testing.T, raw []byte) {
		addrs := []string{"10.0.0.1:1", "10.0.0.2:2", "127.0.0.1:1", "", "nonsense", "[::1]:5"}
		in := pods{}
		for ; len(raw) >= 20; raw = raw[20:] {
			mk := m(addrs[int(raw[0])%len(addrs)], addrs[int(raw[1])%len(addrs)], raw[2]%12)
			mk.WriteSeq, mk.RcvNxt = binary.LittleEndian.Uint32(raw[4:]), binary.LittleEndian.Uint32(raw[8:])
			mk.RecvLen = int(int32(binary.LittleEndian.Uint32(raw[16:])))
			pod := job.PodIndex(raw[3] % 3)
			in[pod] = append(in[pod], mk)
		}
		got, err := Pair(in)
		if (got == nil) == (err == nil) {
			t.Fatalf("%v, %v", got, err)
		}
	})
}
