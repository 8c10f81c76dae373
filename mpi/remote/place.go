package remote

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
)

// Host is a host of a job.
type Host struct {
	Name  string
	IP    netip.Addr
	Slots int // processes that the launcher may start there
}

// What PlaceNames and Place make in a pod, below its private /dev/shm: the same on every host.
const (
	Dir      = "/dev/shm/lam"
	Bin      = Dir + "/bin"      // has ssh and rsh
	Agent    = Bin + "/ssh"      // what a launcher starts its daemons with
	Hostfile = Dir + "/hostfile" // the hosts of the job, in Open MPI's format
	Machines = Dir + "/machines" // the same in hydra's format
	Names    = Dir + "/hosts"    // the job's part of /etc/hosts
)

// PlaceNames makes Names, with which every host of the job finds itself and the others.
//
// Expected errors: those of making files.
func PlaceNames(hosts []Host) error {
	names := bytes.NewBufferString("127.0.0.1 localhost\n")
	for _, h := range hosts {
		fmt.Fprintf(names, "%v %s\n", h.IP, h.Name)
	}
	return errors.Join(os.MkdirAll(Dir, 0o755), os.WriteFile(Names, names.Bytes(), 0o644)) //nolint:gosec // as /etc/hosts
}

// Place makes the other files that a launcher needs. program is the one that calls Main.
//
// Expected errors: as PlaceNames.
func Place(hosts []Host, program string) error {
	var slots, machines bytes.Buffer
	for _, h := range hosts {
		fmt.Fprintf(&slots, "%s slots=%d\n", h.Name, h.Slots)
		fmt.Fprintf(&machines, "%s:%d\n", h.Name, h.Slots)
	}
	err := os.MkdirAll(Bin, 0o755)
	for _, name := range []string{"ssh", "rsh"} {
		err = errors.Join(err, os.Symlink(program, filepath.Join(Bin, name)))
	}
	for file, text := range map[string][]byte{Hostfile: slots.Bytes(), Machines: machines.Bytes()} {
		err = errors.Join(err, os.WriteFile(file, text, 0o644)) //nolint:gosec // likewise
	}
	return err
}

// hosts reads Names again, without localhost.
func hosts() (map[netip.Addr]string, error) {
	f, err := os.Open(Names)
	if err != nil {
		return nil, err
	}
	defer func() { _ = f.Close() }() // read only
	out := map[netip.Addr]string{}
	lines := bufio.NewScanner(f)
	for lines.Scan() {
		ip, name, _ := strings.Cut(lines.Text(), " ")
		if a, err := netip.ParseAddr(ip); err == nil && !a.IsLoopback() {
			out[a] = name
		}
	}
	return out, lines.Err()
}
