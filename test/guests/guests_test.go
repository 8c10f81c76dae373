package guests

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"testing"

	"github.com/lampause/lampause/test/progtest"
	"github.com/lampause/lampause/test/software"
	"github.com/lampause/lampause/test/tier"
)

// guestCase runs testdata/NAME.sh. Root runs testdata/NAME.root.sh before it, if there is one.
type guestCase struct {
	name    string
	sources []string // C programs for the guest's PATH
	cpus    []string // one boot with each, all with the same /data; none: one boot
	modules string
	nodes   string // how many NUMA nodes; empty: one
	minutes string // that a boot may take; empty: the default
	usr     bool   // the guest has the software of packSoftware
	// install adds files to root, the guest's /, and returns more programs for its PATH.
	install func(t *testing.T, root string) []string
}

// quickCPU lacks what is slow to emulate.
const quickCPU = "max,-la57,-erms,-smap,-aes,-vaes,-pclmulqdq,-avx2,-sse4.2"

var cases = []guestCase{
	{name: "doctor", modules: "tun"},
	{name: "red-hat", sources: []string{"testdata/oddities.c"}, install: clusterPrograms, cpus: []string{quickCPU}},
	{name: "fixtures", usr: true, install: installFixtures, cpus: []string{quickCPU}, minutes: "60"},
	{name: "node-loss", usr: true, install: mpiPrograms, modules: "tun", cpus: []string{quickCPU}, minutes: "30"},
	{
		name: "churn", sources: []string{"../../pause/testdata/c/churn.c"}, install: testsOf("../../pause", "../restores"),
		cpus: []string{quickCPU}, minutes: "25",
	},
	{name: "incremental", sources: []string{"testdata/sparse.c"}, install: clusterPrograms, minutes: "20"},
	{
		name: "numa", sources: []string{"testdata/placed.c", "../restores/testdata/puppet.c"}, install: testsOf("../restores"), nodes: "4",
		cpus: []string{quickCPU},
	},
	{name: "another-cpu", sources: []string{"testdata/vectors.c"}, cpus: []string{"Haswell-noTSX", "Haswell-noTSX,+mpx", "Haswell-noTSX,+pku"}},
	{name: "files", sources: []string{"testdata/churn.c"}},
	{name: "cgroup", sources: []string{"testdata/churn.c"}},
	{name: "autofs", cpus: []string{"max", "max"}, modules: "autofs4", install: installAutofs},
	{name: "containers", modules: "nfsd nfsv4 overlay", install: installNFS},
}

// testsOf builds the tests of the packages in dirs.
func testsOf(dirs ...string) func(*testing.T, string) []string {
	return func(t *testing.T, _ string) (programs []string) {
		t.Helper()
		for _, dir := range dirs {
			tests := filepath.Join(t.TempDir(), filepath.Base(dir)+".test")
			command(t, []string{"CGO_ENABLED=0"}, "go", "test", "-c", "-o", tests, dir)
			programs = append(programs, tests)
		}
		return programs
	}
}

func clusterPrograms(*testing.T, string) []string {
	return []string{"../../bin/lamd", "../../bin/mpirun"}
}

// mpiPrograms builds testdata/rounds.c with each MPI.
func mpiPrograms(t *testing.T, root string) []string {
	programs, dir := append(clusterPrograms(t, root), "../../bin/mca_hook_lampause.so"), t.TempDir()
	for _, mpi := range []string{"mpich", "openmpi"} {
		program := filepath.Join(dir, "rounds."+mpi)
		command(t, nil, "mpicc."+mpi, "-o", program, "testdata/rounds.c")
		programs = append(programs, program)
	}
	return programs
}

// kernelsEnv lists kernel images that take the place of Debian's, as absolute paths with colons between them.
const kernelsEnv = "LAM_TEST_KERNELS"

func TestGuests(t *testing.T) {
	tier.Guests(t)
	images, usr := filepath.SplitList(os.Getenv(kernelsEnv)), filepath.Join(t.TempDir(), "usr")
	for _, image := range images {
		if _, err := os.Stat(image); err != nil || !filepath.IsAbs(image) {
			t.Fatalf("%s: %q is not the absolute path of a kernel image", kernelsEnv, image)
		}
	}
	for _, c := range cases {
		t.Run(c.name, func(t *testing.T) {
			for _, image := range images {
				t.Run(filepath.Base(image), func(t *testing.T) { c.run(t, image, usr) })
			}
			if len(images) > 0 {
				return
			}
			t.Run("5.10", func(t *testing.T) {
				c.run(t, software.Debian11.Unpack(t, "linux-image-5.10.0-32-cloud-amd64-unsigned"), usr)
			})
			t.Run("6.1", func(t *testing.T) { c.run(t, currentKernel(t, software.Debian12, "cloud-amd64"), usr) })
		})
	}
	if len(images) == 0 {
		t.Run("rdma", testRDMA)
	}
}

// currentKernel unpacks the kernel of a release whose mirror drops old ones. The note for bug
// reports in the metapackage has its name.
func currentKernel(t *testing.T, r software.Release, flavour string) string {
	t.Helper()
	meta := "linux-image-" + flavour
	presubj, err := os.ReadFile(filepath.Join(r.Unpack(t, meta), "usr/share/bug", meta, "presubj"))
	name := regexp.MustCompile(`linux-image-[0-9]\S*-` + flavour).Find(presubj)
	if name == nil {
		t.Fatalf("the metapackage names no kernel: %q, %v", presubj, err)
	}
	return r.Unpack(t, string(name))
}

func (c guestCase) run(t *testing.T, kernel, usr string) {
	root, disk := t.TempDir(), filepath.Join(t.TempDir(), "disk")
	command(t, nil, "/sbin/mkfs.ext4", "-q", disk, "1G")
	script, err := filepath.Abs(filepath.Join("testdata", c.name))
	if err != nil {
		t.Fatal(err)
	}
	env := []string{"GUEST_DISK=" + disk, "GUEST_FILES=" + root, "GUEST_MODULES=" + c.modules, "GUEST_NODES=" + c.nodes, "GUEST_MINUTES=" + c.minutes}
	if _, err := os.Stat(script + ".root.sh"); err == nil {
		env = append(env, "GUEST_SETUP="+script+".root.sh")
	}
	if c.usr {
		packSoftware(t, usr)
		env = append(env, "GUEST_USR="+usr)
	}
	argv := []string{"bash", "../e2e/guest.sh", kernel, script + ".sh"}
	for _, source := range c.sources {
		argv = append(argv, progtest.Build(t, source))
	}
	if c.install != nil {
		argv = append(argv, c.install(t, root)...)
	}
	if len(c.cpus) == 0 {
		c.cpus = []string{"max"}
	}
	for _, cpu := range c.cpus {
		command(t, append(env, "GUEST_CPU="+cpu), argv...)
	}
}

func command(t *testing.T, env []string, argv ...string) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), argv[0], argv[1:]...)
	cmd.Env = append(os.Environ(), env...)
	cmd.Stdout, cmd.Stderr = t.Output(), t.Output()
	if err := cmd.Run(); err != nil {
		t.Fatalf("%v: %v", argv, err)
	}
}
