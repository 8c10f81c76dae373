package remote

import (
	"context"
	"io"
	"net"
	"net/netip"
	"strconv"
)

// listen opens a port of the pod with a socket that checkpoints support.
func listen(ctx context.Context, port int) (net.Listener, error) {
	conf := &net.ListenConfig{KeepAlive: -1}
	conf.SetMultipathTCP(false)
	return conf.Listen(ctx, "tcp4", ":"+strconv.Itoa(port))
}

// forward connects the job's clients of a listener to a server outside of the job, until the listener is closed.
func (k *keeper) forward(ctx context.Context, l net.Listener, server netip.AddrPort) {
	var d net.Dialer
	d.SetMultipathTCP(false)
	k.serve(l, func(client net.Conn) {
		defer client.Close()
		conn, err := d.DialContext(ctx, "tcp4", server.String())
		if err != nil {
			return // the client sees the connection end
		}
		defer conn.Close()
		go func() {
			_, _ = io.Copy(conn, client)
			_ = conn.(*net.TCPConn).CloseWrite()
		}()
		_, _ = io.Copy(client, conn)
	})
}
