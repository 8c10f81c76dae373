// Package unixsock creates the unix sockets on which daemons and pods listen.
package unixsock

import (
	"errors"
	"net"
	"os"
)

// Listen creates a socket with the given permissions. It replaces one that an earlier process left at path.
func Listen(network, path string, mode os.FileMode) (*net.UnixListener, error) {
	if err := os.Remove(path); err != nil && !errors.Is(err, os.ErrNotExist) {
		return nil, err
	}
	ln, err := net.ListenUnix(network, &net.UnixAddr{Name: path, Net: network})
	if err != nil {
		return nil, err
	}
	if err := os.Chmod(path, mode); err != nil {
		return nil, errors.Join(err, ln.Close())
	}
	return ln, nil
}
