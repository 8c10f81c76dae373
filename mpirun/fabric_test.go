package mpirun

import (
	"strings"
	"testing"

	"github.com/lampause/lampause/mpi/mpilib"
	"github.com/lampause/lampause/mpi/rankenv"
)

func TestFabricOption(t *testing.T) {
	for line, want := range map[string]string{"": "rdma", "--fabric socket": "socket", "--fabric=off": ""} {
		o, err := parse(strings.Fields(line+" -envnone /bin/true"), presets(t, map[string]string{"LAM_FABRIC": "rdma"}))
		if err != nil {
			t.Fatal(err)
		}
		spec, err := buildSpec(&o, []string{"LAM_FABRIC_SHM=0"}, "/")
		if off := want == ""; err != nil || spec.Fabric != want || (getenv(spec.Env, "LAM_FABRIC_SHM") == "") != off {
			t.Errorf("%q: %+v, %v", line, spec, err)
		}
	}
	if _, err := parse([]string{"--fabric", "verbs", "a"}, nil); err == nil {
		t.Error("an unknown fabric is accepted")
	}
}

func TestFabricStaysPreloaded(t *testing.T) {
	for _, want := range []string{"-x LD_PRELOAD=a.so+ p", "-genv LD_PRELOAD a.so+ p", "p env LD_PRELOAD=a.so -x LD_PRELOAD=a.so", "-x LD_PRELOAD p", "-env LD_PRELOAD"} {
		args := strings.Fields(strings.ReplaceAll(want, "+", ""))
		if args = keepPreloaded(args); strings.Join(args, " ") != strings.ReplaceAll(want, "+", ":"+rankenv.FabricLibrary) {
			t.Errorf("%s: %q", want, args)
		}
	}
}

func TestFabricSettingsOfALauncher(t *testing.T) {
	got := exported(strings.Fields("-x UCX_IB_SL=3 -x HOME -genv LAM_FABRIC_SL 16 --x A=b=c p -x B=1 -env"))
	if want := "UCX_IB_SL=3 LAM_FABRIC_SL=16 A=b=c"; strings.Join(got, " ") != want {
		t.Errorf("%q, want %s", got, want)
	}
}

func TestFabricInAScript(t *testing.T) {
	for env, ok := range map[string]bool{"": true, "LAM_HOSTFILE=h": false, "LAM_HOSTFILE=h LAM_FABRIC=rdma LAM_FABRIC_POD=@p": true} {
		p := Process{Environ: strings.Fields(env)}
		if err := p.checkScriptFabric(mpilib.Option{Name: "fabric", Values: []string{"rdma"}}); (err == nil) != ok {
			t.Errorf("%q: %v", env, err)
		}
	}
}

func TestLibraryInAScript(t *testing.T) {
	const several = "LAM_HOSTFILE=h LAM_FABRIC_MPI="
	for env, ok := range map[string]bool{"": true, several: false, several + "/b/lib/libmpi.so.12": false, several + "/a/lib/libmpi.so.12": true} {
		p := Process{Environ: strings.Fields(env), Dir: "/a"}
		if err := p.checkScriptLibrary(mpilib.Option{Name: libraryOption, Values: []string{"lib/"}}); (err == nil) != ok {
			t.Errorf("%q: %v", env, err)
		}
	}
}

func TestLibraryIsRefused(t *testing.T) {
	for line, want := range map[string]string{"--mpi-library /": "needs --fabric", "--fabric socket --mpi-library none": "none: no such file or directory"} {
		o, err := parse(strings.Fields(line+" /bin/true"), nil)
		if err == nil {
			_, err = buildSpec(&o, nil, t.TempDir())
		}
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v", line, err)
		}
	}
}
