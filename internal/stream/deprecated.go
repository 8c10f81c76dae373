package stream

// Socket returns our descriptor of the socket that has the given identity in the record.
//
// Deprecated: Use File. Where there are more sockets than descriptors, this fails for some.
func (r *Restored) Socket(cookie uint64) (fd int, ok bool) {
	fd = r.File(cookie).FD()
	return fd, fd >= 0
}
