package vfs

import (
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/files/unmapped"
)

// ReadXattrs returns the extended attributes that programs set, access control lists among them.
// The system maintains its own attributes.
func ReadXattrs(file string) (map[string][]byte, error) {
	n, err := unix.Listxattr(file, nil)
	if n == 0 || err == unix.EOPNOTSUPP || err == unix.ENOENT {
		return nil, nil
	}
	buf := make([]byte, n+1024)
	if n, err = unix.Listxattr(file, buf); err != nil {
		return nil, err
	}
	out := map[string][]byte{}
	for _, name := range strings.Split(strings.TrimRight(string(buf[:n]), "\x00"), "\x00") {
		if !strings.HasPrefix(name, "user.") && !strings.HasPrefix(name, "system.posix_acl_") {
			continue
		}
		value, err := unmapped.Getxattr(file, name)
		if err == unix.ENODATA || err == unix.EACCES || err == unix.EPERM {
			continue
		}
		if err != nil {
			return nil, err
		}
		out[name] = value
	}
	return out, nil
}

// SetXattrs makes the extended attributes of a file those that were kept.
func SetXattrs(file string, want map[string][]byte) error {
	now, err := ReadXattrs(file)
	if err != nil {
		return err
	}
	for name := range now {
		if _, ok := want[name]; !ok {
			if err := unix.Removexattr(file, name); err != nil {
				return err
			}
		}
	}
	for name, value := range want {
		if old, ok := now[name]; ok && unmapped.SameXattr(name, value, old) {
			continue
		}
		if err := unmapped.Setxattr(file, name, value, 0); err != nil {
			return err
		}
	}
	return nil
}
