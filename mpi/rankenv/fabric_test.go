package rankenv

import (
	"maps"
	"strings"
	"testing"
)

func TestFabric(t *testing.T) {
	site := []string{"LD_PRELOAD=a.so b.so", "FI_PROVIDER=verbs", "OMPI_MCA_pml=ucx", "LAM_FABRIC=socket", "LAM_FABRIC_DEVICE=mlx5_1", "LAM_FABRIC_ADDRESS=192.0.2.1", "UCX_NET_DEVICES=mlx5_2:1"}
	env := Make(site, Target{Pod: true, Fabric: "rdma"})
	got := parse(env)
	for key, want := range (vars{
		"LD_PRELOAD": "a.so:b.so:" + FabricLibrary, "FI_PROVIDER": "lam", "OMPI_MCA_pml": "ob1",
		"LAM_FABRIC": "rdma", "LAM_FABRIC_POD": FabricSocket, "LAM_FABRIC_DEVICE": "mlx5_1", "LAM_FABRIC_ADDRESS": "",
		"LAM_FABRIC_UCX": "mlx5_2:1", "UCX_NET_DEVICES": PodLink,
	}) {
		if got[key] != want {
			t.Errorf("%s=%s, want %s", key, got[key], want)
		}
	}
	task := parse(append(env, "FI_PROVIDER=verbs")) // the script has loaded a module
	if ForTask(task, PodLink); !maps.Equal(task, got) {
		t.Errorf("a task has %v, want %v", task, got)
	}
	if got := parse(Overrule(append(env, "UCX_NET_DEVICES=mlx5_3:1"), "app", nil)); got["LAM_FABRIC_UCX"] != "mlx5_3:1" {
		t.Errorf("the port of a module that a script loads is lost: %v", got)
	}
	task = parse(Make(site, Target{Pod: true}))
	if ForTask(task, PodLink); task["FI_PROVIDER"] != "tcp" || strings.Contains(strings.Join(task.list(nil), " "), FabricLibrary) {
		t.Errorf("without the option: %v", task)
	}
}

// With --fabric ofi the site's choice of a provider reaches lampause's library, wherever it was made.
func TestSiteProvider(t *testing.T) {
	env := Make([]string{"FI_PROVIDER=verbs", "I_MPI_OFI_LIBRARY=/opt/libfabric.so.1"}, Target{Pod: true, Fabric: "ofi"})
	if got := parse(env); got["FI_PROVIDER"] != "lam" || got[siteProviderVariable] != "verbs" || got["LAM_FABRIC_LIBRARY"] != "/opt/libfabric.so.1" {
		t.Errorf("from the environment: %v", got)
	}
	if got := parse(Overrule(append(env, "FI_PROVIDER=cxi"), "app", nil)); got["FI_PROVIDER"] != "lam" || got[siteProviderVariable] != "cxi" {
		t.Errorf("from a module: %v", got)
	}
	for given, want := range map[string]string{
		"-x FI_PROVIDER=efa":                  "-x FI_PROVIDER=lam -x LAM_FABRIC_PROVIDER=efa",
		"-genv FI_PROVIDER efa":               "-genv FI_PROVIDER lam -genv LAM_FABRIC_PROVIDER efa",
		"--mca mtl_ofi_provider_include psm2": "--mca mtl_ofi_provider_include lam -x LAM_FABRIC_PROVIDER=psm2",
	} {
		if got := OverruleOptions(env, "mpirun", strings.Fields("mpirun "+given+" app")); strings.Join(got, " ") != "mpirun "+want+" app" {
			t.Errorf("%s: %q", given, got)
		}
	}
}
