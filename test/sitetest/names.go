package sitetest

import (
	"bufio"
	"context"
	_ "embed" // the client's source
	"errors"
	"fmt"
	"net"
	"os"
	"sync"
	"time"
)

//go:embed files/nss.c
var clientSource []byte

// nsswitch is /etc/nsswitch.conf of hosts. files/host.sh explains the name of the module.
const nsswitch = "passwd: files hesiod\ngroup: files hesiod\nshadow: files\nhosts: files dns\n"

// idleTimeout is the default of client_idle_timeout in sssd.conf(5).
const idleTimeout = time.Minute

// nameService stands for SSSD. files/nss.c is its client, and describes the protocol.
type nameService struct {
	entries  map[string]string // by request
	listener net.Listener
	accepted chan struct{} // closed after the last client was accepted
	serving  sync.WaitGroup

	mu      sync.Mutex
	clients map[net.Conn]bool
}

// startNameService puts the service's socket, its client and nsswitch.conf into dir.
func startNameService(ctx context.Context, dir string, uid, gid int) (*nameService, error) {
	socket := dir + "/sss/pipes/nss"
	err := errors.Join(os.WriteFile(dir+"/nsswitch.conf", []byte(nsswitch), 0o644), os.WriteFile(dir+"/nss.c", clientSource, 0o644),
		run(ctx, "gcc", "-shared", "-fPIC", "-pthread", fmt.Sprintf("-DSOCKET=%q", socket), "-o", dir+"/nss.so", dir+"/nss.c"))
	if err != nil {
		return nil, err
	}
	listener, err := new(net.ListenConfig).Listen(ctx, "unix", socket)
	if err != nil {
		return nil, err
	}
	if err := os.Chmod(socket, 0o666); err != nil {
		return nil, errors.Join(err, listener.Close())
	}
	n := &nameService{entries: entries(uid, gid), listener: listener, accepted: make(chan struct{}), clients: map[net.Conn]bool{}}
	go n.accept()
	return n, nil
}

// entries returns the answer to each request that has one.
func entries(uid, gid int) map[string]string {
	all := map[string]string{}
	add := func(table, name string, id int, rest string) {
		entry := fmt.Sprintf("%s:x:%d:%s", name, id, rest)
		all[table+" "+name], all[fmt.Sprintf("%s #%d", table, id)] = entry, entry
	}
	add("passwd", UserName, uid, fmt.Sprintf("%d::/run:/bin/sh", gid))
	add("group", UserName, gid, "")
	if os.Getuid() == 0 {
		add("group", ProjectName, ProjectGID, UserName)
		all["member "+UserName] = fmt.Sprint(ProjectGID)
	}
	return all
}

func (n *nameService) accept() {
	defer close(n.accepted)
	for {
		conn, err := n.listener.Accept()
		if err != nil {
			return
		}
		n.mu.Lock()
		n.clients[conn] = true
		n.mu.Unlock()
		n.serving.Go(func() { n.serve(conn) })
	}
}

// serve answers a client until it leaves, or has been idle for too long.
func (n *nameService) serve(conn net.Conn) {
	requests := bufio.NewScanner(conn)
	for conn.SetDeadline(time.Now().Add(idleTimeout)) == nil && requests.Scan() {
		fmt.Fprintln(conn, n.entries[requests.Text()])
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	delete(n.clients, conn)
	conn.Close()
}

// closeClients returns the number of connections that it has closed.
func (n *nameService) closeClients() int {
	n.mu.Lock()
	defer n.mu.Unlock()
	defer clear(n.clients)
	for conn := range n.clients {
		conn.Close()
	}
	return len(n.clients)
}

func (n *nameService) stop() error {
	err := n.listener.Close()
	<-n.accepted
	n.closeClients()
	n.serving.Wait()
	return err
}

// CloseIdle has the name service close its connections now, as it does after a minute without a request.
// It returns how many there were.
func (s *Site) CloseIdle() int {
	if s.names == nil {
		return 0
	}
	return s.names.closeClients()
}
