package guests

import (
	"testing"

	"github.com/lampause/lampause/test/software"
)

// installAutofs adds automount, the modules that it loads, and the libraries of both.
func installAutofs(t *testing.T, root string) []string {
	const script = `
		libs=usr/lib/x86_64-linux-gnu
		cd "$0"
		files=$(echo $libs/autofs/{lookup_file,parse_sun,mount_bind,mount_nfs}.so)
		cp -L --parents $files "$1"
		install -D usr/sbin/automount "$1/sbin/automount"
		LD_LIBRARY_PATH=$0/$libs:$0/$libs/autofs:$0/${libs#usr/} /lib64/ld-linux-x86-64.so.2 --list usr/sbin/automount |
			grep -oP '=> \K/\S*' | xargs cp -L -t "$1/$libs"
		install -D /lib64/ld-linux-x86-64.so.2 "$1/lib64/ld-linux-x86-64.so.2"`
	command(t, nil, "bash", "-ec", script, software.Debian12.Programs(t, "", "autofs"), root)
	return nil
}

// installNFS returns the programs of an NFS server.
func installNFS(t *testing.T, _ string) []string {
	dir := software.Debian12.Unpack(t, "nfs-kernel-server")
	return []string{dir + "/usr/sbin/rpc.nfsd", dir + "/usr/sbin/rpc.mountd", dir + "/usr/sbin/exportfs"}
}
