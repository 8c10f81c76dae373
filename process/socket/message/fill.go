package message

import (
	"errors"
	"fmt"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
)

// Fill sends the queued messages again, ends streams that had ended, and gives
// all sockets their options. Every description must exist by now: fd returns our
// descriptor of one.
//
// Expected errors: kernel errors with EAGAIN (no room for the messages).
func (x *Unix) Fill(fd func(desc int) (int, error)) error {
	fill := func(k *UnixSocket) error { return x.fill(k, fd) }
	for _, step := range []func(k *UnixSocket) error{fill, x.finish} {
		for _, id := range x.ids {
			k := x.sockets[id]
			if k.File == nil {
				continue
			}
			if err := errors.Join(step(k), x.store.Trim()); err != nil {
				return fmt.Errorf("unix socket %s: %w", k.name(), err)
			}
		}
	}
	return nil
}

// Close closes the temporary sockets; those that Make made stay in the store.
func (x *Unix) Close() error {
	var errs []error
	for _, id := range x.ids {
		if k := x.sockets[id]; k.stand != nil {
			errs = append(errs, k.stand.Close())
			k.stand = nil
		}
	}
	for name, l := range x.temporary {
		errs = append(errs, l.File.Close())
		delete(x.temporary, name)
	}
	for k, file := range x.files {
		errs = append(errs, file.Close())
		delete(x.files, k)
	}
	return errors.Join(errs...)
}

func (x *Unix) fill(k *UnixSocket, fd func(desc int) (int, error)) error {
	rights := map[int][]int{}
	for _, p := range k.Want.Passed {
		for _, desc := range p.Descs {
			n, err := fd(desc)
			if err != nil {
				return err
			}
			rights[p.Message] = append(rights[p.Message], n)
		}
	}
	if len(k.Want.Queue) == 0 {
		return nil
	}
	total := 0
	for _, m := range k.Want.Queue {
		total += len(m)
	}
	var nobody int = -1 // a socket without a name
	defer func() {
		if nobody >= 0 {
			_ = x.sys.Close(nobody) // its messages have arrived
		}
	}()
	for i, m := range k.Want.Queue {
		from, connected, err := x.sender(k, i, &nobody)
		if err != nil {
			return err
		}
		send := func(to unix.Sockaddr) error {
			n, err := x.sys.GiveMessage(from, m, rights[i], to)
			if err == nil && n < len(m) {
				err = unix.EAGAIN
			}
			if err != nil {
				return fmt.Errorf("put back a message of %d bytes: %w", len(m), err)
			}
			return nil
		}
		err = x.roomy(from, total, func() error {
			if connected {
				return send(nil)
			}
			return x.reach(k, func(name []byte) error { return send(address(name)) })
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// sender returns the socket that sends message i of k's queue again, and whether
// it is connected to k.
func (x *Unix) sender(k *UnixSocket, i int, nobody *int) (fd int, connected bool, err error) {
	if k.stand != nil {
		return k.stand.FD(), true, nil
	}
	peer := x.sockets[k.Want.Peer]
	var from []byte
	if i < len(k.Want.From) {
		from = k.Want.From[i]
	}
	if k.Want.Type != unix.SOCK_DGRAM || len(k.Want.Name) == 0 {
		if peer == nil || peer.File == nil {
			return -1, false, fmt.Errorf("%w: messages without a sender", image.ErrCorrupt)
		}
		return peer.File.FD(), true, nil
	}
	if len(from) > 0 {
		for _, s := range x.named[string(from)] {
			if s.File != nil && s.Want.Type == unix.SOCK_DGRAM {
				return s.File.FD(), x.sockets[s.Want.Peer] == k, nil
			}
		}
		return -1, false, fmt.Errorf("%w: no socket has the name %q of a sender", image.ErrMismatch, from)
	}
	if peer != nil && peer.Want.Peer != 0 && x.sockets[peer.Want.Peer] == k && len(peer.Want.Name) == 0 {
		return peer.File.FD(), true, nil
	}
	if *nobody < 0 {
		if *nobody, err = x.sys.NewSocket(unix.AF_UNIX, unix.SOCK_DGRAM); err != nil {
			return -1, false, err
		}
		err = x.dial(*nobody, k)
	}
	return *nobody, true, err
}

// roomy runs fn while the send buffer of fd has room for total bytes at once.
func (x *Unix) roomy(fd, total int, fn func() error) (err error) {
	old, err := x.sys.SockInt(fd, unix.SOL_SOCKET, unix.SO_SNDBUF)
	if err != nil || 2*total+bufferSlack <= old {
		return errors.Join(err, fn())
	}
	// The kernel doubles what is set, and caps it.
	if err := x.sys.SetSockInt(fd, unix.SOL_SOCKET, unix.SO_SNDBUF, 2*total+bufferSlack); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, x.sys.SetSockInt(fd, unix.SOL_SOCKET, unix.SO_SNDBUF, old/2)) }()
	return fn()
}

// bufferSlack is roughly the kernel's bookkeeping overhead for messages.
const bufferSlack = 64 << 10

// finish ends streams that had ended, and sets the options.
func (x *Unix) finish(k *UnixSocket) error {
	if k.Want.Reset { // Linux resets a connection whose other end is closed with unread data
		if _, err := x.sys.Send(k.File.FD(), []byte{0}); err != nil {
			return err
		}
	}
	if k.stand != nil {
		err := k.stand.Close()
		if k.stand = nil; err != nil {
			return err
		}
	}
	if k.Want.ShutR {
		if err := x.sys.Shutdown(k.File.FD(), unix.SHUT_RD); err != nil {
			return err
		}
	}
	if k.Want.ShutW {
		if err := x.sys.Shutdown(k.File.FD(), unix.SHUT_WR); err != nil {
			return err
		}
	}
	return options(x.sys, k.File.FD(), unix.AF_UNIX).All(k.Want.SocketOptions)
}
