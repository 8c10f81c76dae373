package quota

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"net"
	"net/netip"
	"os"
	"strings"
	"time"
)

// Two calls of ONC RPC (RFC 5531) over UDP: GETPORT of RFC 1833, and GETQUOTA of rquota.x.
const (
	portmapperPort = 111
	portmapper     = 100000
	getPort        = 3
	rquota         = 100011
	getQuota       = 1

	tries    = 3
	patience = 300 * time.Millisecond // for each
)

// server is where rquotad listens, and how it wants to be asked.
type server struct {
	at      netip.AddrPort
	version uint32 // 2 is that of Linux, which knows groups, too
	path    string
	caller  uint32
}

// findServer asks the server of a mount for the port of rquotad, and tests it with a user's quota.
func findServer(m Mount, port uint16, u owner) (asker, error) {
	host, export, err := m.server()
	if err != nil {
		return nil, err
	}
	mapper := server{at: netip.AddrPortFrom(host, port), version: 2, caller: u.id}
	for _, version := range []uint32{2, 1} {
		const udp = 17
		var port []uint32
		if port, err = mapper.call(portmapper, getPort, words(nil, rquota, version, udp, 0)); err != nil {
			break
		}
		if err = errors.New("rquotad does not run"); port[0] == 0 || port[0] > math.MaxUint16 {
			continue
		}
		s := server{netip.AddrPortFrom(host, uint16(port[0])), version, export, u.id} //nolint:gosec // checked
		if m.Kind == "nfs4" {
			// Linux resolves a path without the leading slash from the NFSv4 root.
			below := s
			below.path = strings.TrimPrefix(export, "/")
			if r, err := below.ask(u); err == nil && r != Unlimited() {
				return below.ask, nil
			}
		}
		if _, err = s.ask(u); err == nil {
			return s.ask, nil
		}
	}
	return nil, fmt.Errorf("the server %s does not tell (%w)", host, err)
}

// server returns the address of an NFS mount's server, and what is mounted from there.
func (m Mount) server() (host netip.Addr, export string, err error) {
	_, export, _ = strings.Cut(m.Source, ":/")
	for option := range strings.SplitSeq(m.Options, ",") {
		if text, ok := strings.CutPrefix(option, "addr="); ok {
			host, err = netip.ParseAddr(text)
			return host, "/" + export, err
		}
	}
	return host, "", fmt.Errorf("the mount of %s names no server", m.Source)
}

func (s server) ask(o owner) (Room, error) {
	args := text(nil, s.path)
	switch {
	case s.version == 2:
		args = words(args, o.kind)
	case o.kind != user:
		return Unlimited(), nil
	}
	answer, err := s.call(rquota, getQuota, words(args, o.id))
	if err != nil {
		return Room{}, err
	}
	return roomOf(answer, o)
}

// roomOf reads a getquota_rslt.
func roomOf(answer []uint32, o owner) (Room, error) {
	const ok, noQuota, forbidden = 1, 2, 3
	switch status := answer[0]; {
	case status == noQuota, status == forbidden && o.kind == group:
		return Unlimited(), nil
	case status != ok || len(answer) < 11:
		return Room{}, fmt.Errorf("rquotad answers with status %d", status)
	}
	n := func(i int) int64 { return int64(answer[i]) }
	grace := func(i int) time.Duration { return time.Duration(int32(answer[i])) * time.Second } //nolint:gosec // below 0 when it is over
	block := min(n(1), 1<<28)
	return Room{
		Bytes: limitOf(n(3)*block, n(4)*block, n(5)*block, grace(9)),
		Files: limitOf(n(6), n(7), n(8), grace(10)),
	}, nil
}

// call returns the words of the result, one at least.
func (s server) call(program, procedure uint32, args []byte) ([]uint32, error) {
	c, err := net.DialUDP("udp", nil, net.UDPAddrFromAddrPort(s.at))
	if err != nil {
		return nil, err
	}
	defer func() { _ = c.Close() }()
	const call, rpcVersion, authUnix = 0, 2, 1
	id := rand.Uint32() //nolint:gosec // tells answers apart, and protects nothing
	// Credentials: a stamp, no host name, the user, a group, and no further groups.
	who := words(nil, 0, 0, s.caller, s.caller, 0)
	message := text(words(nil, id, call, rpcVersion, program, s.version, procedure, authUnix), string(who))
	message = append(words(message, 0, 0), args...) // no verifier
	buf := make([]byte, 1024)
	for range tries {
		if _, err = c.Write(message); err != nil {
			break
		}
		_ = c.SetReadDeadline(time.Now().Add(patience))
		var n int
		if n, err = c.Read(buf); err == nil {
			return result(buf[:n], id)
		}
		if !errors.Is(err, os.ErrDeadlineExceeded) {
			break
		}
	}
	if op := (*net.OpError)(nil); errors.As(err, &op) {
		err = op.Err // without the addresses
	}
	return nil, err
}

// result reads the reply to call id.
func result(reply []byte, id uint32) ([]uint32, error) {
	var w []uint32
	for ; len(reply) >= 4; reply = reply[4:] {
		w = append(w, binary.BigEndian.Uint32(reply))
	}
	const isReply, accepted, success, head = 1, 0, 0, 5 // the head ends with the length of a verifier
	if len(w) >= head && w[0] == id && w[1] == isReply && w[2] == accepted {
		if at := head + (int(w[4])+3)/4; at+1 < len(w) && w[at] == success {
			return w[at+1:], nil
		}
	}
	return nil, errors.New("the call was refused")
}

func words(b []byte, all ...uint32) []byte {
	for _, w := range all {
		b = binary.BigEndian.AppendUint32(b, w)
	}
	return b
}

func text(b []byte, s string) []byte {
	b = append(words(b, uint32(len(s))), s...) //nolint:gosec // a path
	return append(b, make([]byte, -len(s)&3)...)
}
