package guests

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/lampause/lampause/test/progtest"
)

// packSoftware writes a disk for GUEST_USR, unless it exists: this machine's compiler, both MPIs and some tools.
func packSoftware(t *testing.T, disk string) {
	t.Helper()
	const script = `
		apt-cache depends --recurse --installed --important "${@:2}" | grep -v '^[ <]' | { xargs dpkg -L 2>/dev/null || true; } |
			cat - <(find /usr/{bin,include,lib} -maxdepth 2 -lname '/etc/alternatives/*') |
			grep -E '^(/usr)?/(bin|sbin|lib|lib64|libexec|include|share/(openmpi|pmix))/' | sed -E 's,^(/usr)?/,,' | sort -u |
			tar -C /usr -c --no-recursion --ignore-failed-read -T - | tar -C "$1" -x
		/sbin/mkfs.ext4 -q -O ^has_journal -d "$1" "$0" 4G`
	if _, err := os.Stat(disk); err != nil {
		command(t, nil, "bash", "-ec", script, disk, t.TempDir(),
			"bash", "coreutils", "util-linux", "gcc", "libc6-dev", "libmpich-dev", "mpich", "libopenmpi-dev", "openmpi-bin")
	}
}

// installFixtures adds the tests of lam proc. Their fixtures are compiled here, as a guest would take too long.
func installFixtures(t *testing.T, root string) []string {
	dir, err := filepath.Abs("../../batch/internal/proctool")
	if err != nil {
		t.Fatal(err)
	}
	command(t, nil, "sh", "-ec", `cp -r --parents "$0/testdata" "$1"; ln -s "$0" "$1/proctool"; mkdir "$1/fixtures"`, dir, root)
	t.Setenv("LAM_TEST_FIXTURES", root+"/fixtures")
	sources, _ := filepath.Glob(dir + "/testdata/*.c") // the pattern is valid
	for _, source := range sources {
		if filepath.Base(source) != "mpi.c" {
			progtest.Build(t, source, "-lm", "-lrt")
		}
	}
	return testsOf(dir)(t, root)
}
