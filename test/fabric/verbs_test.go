package fabric

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/lampause/lampause/test/tier"
)

// onMock returns variables that select the mock of libibverbs with some adapters, and a function that returns the
// different paths of its connections. fabric/test/verbs.c explains both.
func onMock(t *testing.T, library, adapters string) (env []string, paths func() string) {
	t.Helper()
	dir := t.TempDir()
	return []string{"LD_LIBRARY_PATH=" + filepath.Dir(library), "MOCK_VERBS=" + adapters, "MOCK_VERBS_DIR=" + dir}, func() string {
		text, _ := os.ReadFile(dir + "/paths") // absent without a connection
		return strings.TrimSpace(strings.Join(slices.Compact(slices.Sorted(strings.Lines(string(text)))), ""))
	}
}

// TestPortAndPath: the queue pairs get the port, partition, service level and traffic class that they should.
func TestPortAndPath(t *testing.T) {
	tier.Cluster(t)
	check, library := build(t, "cc", "lam-fabric-check"), build(t, "cc", "libibverbs.so.1")
	const ucx = "UCX_IB_PKEY=0x2 UCX_IB_SL=3 UCX_IB_TRAFFIC_CLASS=96 UCX_IB_GID_INDEX=1 "
	for _, c := range []struct{ name, adapters, settings, path, says string }{
		{"the faster", "a,1,32,ffff b,2,64,ffff c,3,64,ffff", "", "b pkey=ffff sl=0 class=0 gid=0", "200 Gb/s"},
		{"InfiniBand before RoCE", "a,10,128,ffff b,1,16,ffff", "", "b pkey=ffff sl=0 class=0 gid=0", "56 Gb/s"},
		{"the site's", "a,1,64,ffff ab,10,32,ffff", "UCX_NET_DEVICES=c:1,ab:1", "ab pkey=ffff sl=0 class=106 gid=3", ""},
		{"the site's in a pod", "a,1,64,ffff b,2,32,ffff", "UCX_NET_DEVICES=eth0 LAM_FABRIC_UCX=b:1", "b pkey=ffff sl=0 class=0 gid=0", ""},
		{"a later module's", "a,1,64,ffff b,2,32,ffff", "UCX_NET_DEVICES=b:1 LAM_FABRIC_UCX=a:1", "b pkey=ffff sl=0 class=0 gid=0", ""},
		{"the site's is down", "a,1,32,ffff b,2,64,ffff,down", "UCX_NET_DEVICES=b:1", "a pkey=ffff sl=0 class=0 gid=0", ""},
		{"the user's", "a,1,32,ffff b,2,64,ffff", "UCX_NET_DEVICES=b:1 LAM_FABRIC_DEVICE=a", "a pkey=ffff sl=0 class=0 gid=0", ""},
		{
			"the next", "a,1,128,ffff,srq b,1,128,ffff,open c,1,64,ffff,qp d,1,4,ffff e,1,32,ffff,inline", "",
			"e pkey=ffff sl=0 class=0 gid=0", "in place of a: cannot make a shared receive queue",
		},
		{"none can be used", "a,1,32,ffff,qp b,1,64,ffff,srq", "", "", "b: cannot make a shared receive queue"},
		{"only the user's", "a,1,32,ffff,qp b,1,64,ffff", "LAM_FABRIC_DEVICE=a", "", "a: cannot make a queue pair"},
		{"a full member", "a,1,32,7fff/8000/8002/8003", "", "a pkey=8002 sl=0 class=0 gid=0", "P_Key 0x8002"},
		{"a port that is one", "a,1,64,7fff b,2,32,ffff", "", "b pkey=ffff sl=0 class=0 gid=0", ""},
		{"a limited member", "a,1,32,0/5/7fff", "", "a pkey=5 sl=0 class=0 gid=0", ""},
		{"a named partition", "a,1,64,ffff b,1,32,ffff/3/8003", "LAM_FABRIC_PKEY=0x8003 LAM_FABRIC_SL=15", "b pkey=8003 sl=15 class=0 gid=0", ""},
		{"an absent partition", "a,1,32,ffff", "LAM_FABRIC_PKEY=3", "", "no active port is in the partition"},
		{"UCX's on InfiniBand", "a,1,32,ffff/8002", ucx, "a pkey=8002 sl=3 class=0 gid=0", ""},
		{"UCX's on RoCE", "a,10,32,ffff/8002", ucx, "a pkey=ffff sl=3 class=96 gid=1", ""},
		{"ours before UCX's", "a,10,32,ffff", ucx + "LAM_FABRIC_SL=auto LAM_FABRIC_TRAFFIC_CLASS=0 LAM_FABRIC_DEVICE=a:1:2", "a pkey=ffff sl=0 class=0 gid=2", ""},
	} {
		env, paths := onMock(t, library, c.adapters)
		out, err := run(t, runLimit, slices.Concat(env, strings.Fields(c.settings), []string{check})...)
		if (err == nil) != (c.path != "") || paths() != c.path || !strings.Contains(out, c.says) {
			t.Errorf("%s: %v, path %q, %swant %q and %q", c.name, err, paths(), out, c.path, c.says)
		}
	}
	for _, wrong := range []string{
		"LAM_FABRIC_PKEY=0x8000", "LAM_FABRIC_PKEY=0x10000", "LAM_FABRIC_PKEY=7fff", "LAM_FABRIC_PKEY=0x", "LAM_FABRIC_SL=16",
		"LAM_FABRIC_SL=-1", "LAM_FABRIC_TRAFFIC_CLASS=256", "UCX_IB_PKEY=0", "UCX_IB_SL=high", "UCX_IB_GID_INDEX=256",
	} {
		if out, err := run(t, runLimit, wrong, check, "--settings"); err == nil || strings.Count(out, wrong+": give ") != 1 {
			t.Errorf("%s: %v\n%s", wrong, err, out)
		}
	}
	passes(t, runLimit, "LAM_FABRIC=socket", "UCX_IB_SL=high", check, "--settings")
}

// testVerbsWire runs a build of fabric/test/provider.c on the second port, where the sanitizer sees what the first has left.
func testVerbsWire(t *testing.T, provider string) {
	t.Helper()
	env, _ := onMock(t, build(t, "cc", "libibverbs.so.1"), "a,1,64,ffff,qp b,1,32,7fff/8001 c,1,16,ffff")
	out := passes(t, runLimit, append(env, "LAM_FABRIC_SHM=0", "LAM_FABRIC_STATS=1", provider)...)
	if !regexp.MustCompile(`verbs_bytes=\d{7}`).MatchString(out) || strings.Contains(out, "warn") {
		t.Errorf("want messages over verbs, and no warning:\n%s", out)
	}
}

// TestSymbolVersions: programs that were linked with any of these versions of libfabric load, and open the fabric.
func TestSymbolVersions(t *testing.T) {
	tier.Cluster(t)
	library, dir := build(t, "cc", "liblampause-fabric.so"), t.TempDir()
	for _, version := range []string{"1.1", "1.2", "1.3", "1.7", "1.8", "1.9", "1.10"} {
		script := "FABRIC_" + version + " { fi_getinfo; fi_dupinfo; fi_freeinfo; }; FABRIC_1.8 { fi_fabric2; };"
		if version == "1.8" {
			script = "FABRIC_1.8 { fi_*; };"
		}
		if err := os.WriteFile(dir+"/map", []byte(script), 0o600); err != nil {
			t.Fatal(err)
		}
		const compile = `cc -shared -DSTUB -Wl,-soname,libfabric.so.1,--version-script,$0/map -o $0/stub.so testdata/versions.c &&
			cc -o $0/program testdata/versions.c $0/stub.so`
		if out, err := exec.CommandContext(t.Context(), "sh", "-c", compile, dir).CombinedOutput(); err != nil {
			t.Fatalf("%v\n%s", err, out)
		}
		if out, err := run(t, runLimit, "LD_PRELOAD="+library, dir+"/program"); err != nil {
			t.Errorf("FABRIC_%s: %v\n%s", version, err, out)
		}
	}
}
