package hostnet

import (
	"encoding/gob"
	"net"
	"net/netip"
	"os"
	"slices"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/process/socket"
	"github.com/lampause/lampause/process/socket/datagram"
)

// question is what one supervisor asks another: where its virtual address To listens, or, with From, whether it has made
// the connection with these real addresses.
type question struct {
	From  netip.AddrPort
	To    netip.AddrPort
	Route route // without From: by which the client may come

	Datagrams *datagram.Batch // in place of a question
}

// answer is empty for no.
type answer struct {
	At      netip.AddrPort // the real address
	Outside bool           // of a server that is no part of the job
	Secret  string         // with a listener of the job: for a connection by way of the daemon
	Caller  *socket.Caller
}

// firstUnprivileged is the lowest port that users may listen at.
const firstUnprivileged = 1024

func (n *Network) reply(q question) answer {
	if q.Datagrams != nil {
		n.sockets.Datagrams().Receive(q.Datagrams)
		return answer{}
	}
	if q.From.IsValid() {
		if c, ok := n.sockets.Vouch(q.From, q.To); ok {
			return answer{Caller: &c}
		}
		return answer{}
	}
	n.sources.noteRoute(q.Route)
	at, foreign := n.sockets.Resolve(q.To)
	server := slices.IndexFunc(n.cfg.Servers, func(s netip.AddrPort) bool { return s.Port() == q.To.Port() })
	// The keeper of a job that began in network namespaces listens at a server's port, and forwards to the server.
	forwarded := server >= 0 && q.To == n.cfg.Servers[server] && q.To.Addr() != n.pod.Self
	switch {
	case at.IsValid() && !forwarded:
		return answer{At: at, Secret: n.secret}
	case server >= 0:
		return answer{At: n.cfg.Servers[server], Outside: true}
	case n.reaches(q.To, foreign), q.To.Port() < firstUnprivileged:
		return answer{At: q.To, Outside: true}
	}
	return answer{}
}

// answer serves the questions of another pod, as long as the book has that build of it.
func (n *Network) answer(from job.PodAddress, fd int) {
	conn, err := connOf(fd)
	if err != nil {
		return // it calls again
	}
	go func() { // ends with the connection, or with the supervisor
		defer conn.Close() //nolint:errcheck // likewise
		in, out := gob.NewDecoder(conn), gob.NewEncoder(conn)
		for {
			var questions []question
			err := in.Decode(&questions)
			n.mu.Lock()
			known := n.knows(from.MAC)
			n.mu.Unlock()
			if err != nil || !known {
				return
			}
			answers := make([]answer, len(questions))
			for i, q := range questions {
				answers[i] = n.reply(q)
			}
			if out.Encode(answers) != nil {
				return
			}
		}
	}()
}

func connOf(fd int) (net.Conn, error) {
	f := os.NewFile(uintptr(fd), "pod") //nolint:gosec // a descriptor
	defer f.Close()                     //nolint:errcheck // the connection has a copy
	return net.FileConn(f)
}
