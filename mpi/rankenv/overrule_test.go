package rankenv

import (
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// A module that a script loads gets the treatment of one that was loaded before, and Restore undoes that.
func TestOverrule(t *testing.T) {
	module := strings.Fields(`UCX_TLS=rc UCX_NET_DEVICES=mlx5_0:1 FI_PROVIDER=verbs I_MPI_OFI_PROVIDER=mlx I_MPI_FABRICS=shm:dapl
		OMPI_MCA_pml=ucx OMPI_MCA_btl=^tcp OMPI_MCA_osc=ucx OMPI_MCA_btl_tcp_if_include=ib0 PRTE_MCA_prte_if_include=ib0
		OMPI_MCA_plm=tm OMPI_MCA_plm_rsh_agent=/usr/bin/ssh I_MPI_HYDRA_BOOTSTRAP=pbs I_MPI_PMI_LIBRARY=libpmi2.so
		I_MPI_HYDRA_IFACE=ib0 LD_PRELOAD=a.so OMPI_MCA_coll=^han`)
	launcher := &Launcher{Bin: "/lam", Agent: "/lam/ssh"}
	for _, target := range []Target{{}, {Pod: true}, {Pod: true, Launcher: launcher}, {Pod: true, Launcher: launcher, Fabric: "rdma"}} {
		made := Make(nil, target)
		if got := Overrule(made, "/bin/ls", nil); got != nil {
			t.Errorf("%+v: without a module, %q becomes %q", target, made, got)
		}
		loaded := slices.Concat(made, module)
		env := Overrule(loaded, "/bin/ls", nil)
		got, want := parse(env), parse(Make(module, target))
		if target.Pod && target.Launcher == nil { // nothing is launched from a rank
			want["I_MPI_HYDRA_BOOTSTRAP"] = "pbs"
		}
		if want[overruledVariable] = got[overruledVariable]; !maps.Equal(got, want) {
			t.Errorf("%+v:\n got %q\nwant %q", target, got.list(nil), want.list(nil))
		}
		if again := Overrule(env, "/bin/ls", nil); again != nil {
			t.Errorf("%+v: changed again, to %q", target, again)
		}
		got["UCX_TLS"] = "later"
		if Restore(got); !maps.Equal(got, parse(append(loaded, "UCX_TLS=later"))) {
			t.Errorf("%+v: restored to %q", target, got.list(nil))
		}
	}
	if got := Overrule(module, "/bin/mpirun", nil); got != nil {
		t.Errorf("an environment of the script's own making becomes %q", got)
	}
}

func TestOverruleKeepsWhatLaunchersTellTheirChildren(t *testing.T) {
	for _, target := range []Target{{}, {Pod: true, Launcher: &Launcher{Agent: "/lam/ssh"}}} {
		env := append(Make(nil, target), "HYDRA_LAUNCH_TYPE=0", "PMIX_NAMESPACE=job", "MPIR_CVAR_PMI_VERSION=x")
		if got := Overrule(env, "/bin/child", nil); got != nil {
			t.Errorf("%+v: a child gets %q", target, got)
		}
		if got := Overrule(env, "/bin/mpiexec", nil); got == nil || slices.Contains(got, "MPIR_CVAR_PMI_VERSION=x") {
			t.Errorf("%+v: another launcher keeps the protocol: %q", target, got)
		}
	}
}

// The parameter files of an Open MPI count that only the command line names.
func TestOverruleReadsFiles(t *testing.T) {
	prefix := t.TempDir()
	for path, text := range map[string]string{"bin/ompi_info": "", "etc/openmpi-mca-params.conf": "btl_tcp_if_include = ib0"} {
		if err := os.Mkdir(filepath.Join(prefix, filepath.Dir(path)), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(prefix, path), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	env := Overrule(Make(nil, Target{Pod: true}), "/bin/nice", []string{"nice", prefix + "/bin/mpirun", "app"})
	if !slices.Contains(env, "OMPI_MCA_btl_tcp_if_include="+PodLink) {
		t.Errorf("got %q", env)
	}
}

func TestUncorrectedOpenMPI4IsRefused(t *testing.T) {
	for _, pod := range []bool{false, true} {
		env := Make(nil, Target{Pod: pod, Uncorrected: true})
		for _, env := range [][]string{env, Overrule(append(slices.Clone(env), "OMPI_MCA_rte=orte"), "/bin/true", nil)} {
			if got := parse(env)["OMPI_MCA_rte"]; got != refusal {
				t.Errorf("rte %q", got)
			}
		}
		if got := parse(Make(env, Target{Pod: pod}))["OMPI_MCA_rte"]; got != "" {
			t.Errorf("with the corrections: rte %q", got)
		}
	}
}

func TestOverruleOptions(t *testing.T) {
	env := Make(nil, Target{Pod: true})
	for line, want := range map[string]string{
		"-n 2 --mca btl_tcp_if_include ib0 --prtemca prte_if_include ib0 app":                  "-n 2 --mca btl_tcp_if_include eth0 --prtemca prte_if_include eth0 app",
		"--mca pml ucx -x PATH -x UCX_NET_DEVICES=mlx5_0:1 -x A=b app":                         "--mca pml ^ucx,cm,yalla -x PATH -x UCX_NET_DEVICES=eth0 -x A=b app",
		"-iface ib0 -genv I_MPI_OFI_PROVIDER mlx -n 1 a -iface ib0 : -env FI_PROVIDER verbs b": "-iface eth0 -n 1 a -iface ib0 : -env FI_PROVIDER tcp b",
		"--mca osc ucx --mca btl self,tcp --mca coll ^han app --mca pml ucx":                   "",
		"--mca pml": "",
		"-genvall ./solver -env FI_PROVIDER verbs -x I_MPI_FABRICS=ofa -iface 3": "",
		"-iface=ib0 -x=FI_PROVIDER=verbs --new solver -iface 3":                  "-iface=eth0 -x=FI_PROVIDER=tcp --new solver -iface 3",
	} {
		argv := strings.Fields("mpirun " + line)
		if got := strings.Join(OverruleOptions(env, "/bin/orterun", argv), " "); strings.TrimPrefix(got, "mpirun ") != want {
			t.Errorf("%s becomes %s", line, got)
		}
		if got := OverruleOptions(env, "/bin/echo", argv); got != nil {
			t.Errorf("the arguments of echo become %q", got)
		}
	}
}

// A rank keeps the component for windows that its launcher's option names, and no other that opens a device.
func TestNamedWindowsReachRanks(t *testing.T) {
	env := Overrule(Make(nil, Target{Pod: true}), "/bin/orterun", strings.Fields("mpirun --mca osc ucx app"))
	for value, overruled := range map[string]bool{"ucx": false, "portals4": true} {
		if got := Overrule(append(slices.Clone(env), "OMPI_MCA_osc="+value), "/app", nil); (got != nil) != overruled {
			t.Errorf("osc %s: got %q", value, got)
		}
	}
}

// On one node hydra gets the loopback interface, whether the host's is inherited, set by a module, or an option.
func TestHydraInterfaceOnOneNode(t *testing.T) {
	for _, key := range []string{"HYDRA_IFACE", "I_MPI_HYDRA_IFACE"} {
		inherited := Make([]string{key + "=ib0"}, Target{})
		loaded := Overrule(append(Make(nil, Target{}), key+"=ib0"), "/bin/mpiexec.hydra", nil)
		if a, b := parse(inherited)[key], parse(loaded)[key]; a != "lo" || b != "lo" {
			t.Errorf("%s is %q if inherited, and %q after a module; want lo", key, a, b)
		}
	}
	got := OverruleOptions(Make(nil, Target{}), "/bin/mpiexec.hydra", strings.Fields("mpiexec -iface ib0 app -iface ib0"))
	if want := "mpiexec -iface lo app -iface ib0"; strings.Join(got, " ") != want {
		t.Errorf("got %q, want %s", got, want)
	}
}
