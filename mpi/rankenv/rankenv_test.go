package rankenv

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

func TestMake(t *testing.T) {
	const noDevices = "OMPI_MCA_btl=^openib,uct,ofi,usnic,ugni,portals4,smcuda"
	const components = "OMPI_MCA_opal_mca_base_component_path="
	node, pod := Target{}, Target{Pod: true}
	launched := Target{Pod: true, Launcher: &Launcher{Bin: "/lam", Agent: "/lam/ssh", Unbound: true}}
	for _, c := range []struct {
		target    Target
		env, want string // in want, a name alone must be unset; no want means that env stays
	}{
		{node, "", "UCX_TLS=posix,cma,tcp,self UCX_NET_DEVICES=lo FI_PROVIDER=tcp FI_TCP_IFACE=lo " + noDevices},
		{pod, "", "UCX_NET_DEVICES=eth0 FI_TCP_IFACE=eth0 OMPI_MCA_btl_tcp_if_include OMPI_MCA_btl_tcp_if_exclude"},
		{node, "UCX_TLS=rc,sm UCX_NET_DEVICES=mlx5_0:1", "UCX_TLS=posix,cma,tcp,self UCX_NET_DEVICES=lo"},
		{node, "UCX_TLS=posix,self UCX_NET_DEVICES=mlx5_0:1", "UCX_TLS=posix,self UCX_NET_DEVICES=lo"},
		{node, "FI_PROVIDER=mlx I_MPI_OFI_PROVIDER=verbs I_MPI_FABRICS=shm:dapl", "FI_PROVIDER=tcp I_MPI_OFI_PROVIDER I_MPI_FABRICS"},
		{node, "FI_PROVIDER=shm I_MPI_FABRICS=shm OMPI_MCA_btl=self,vader HYDRA_BINDING=core", ""},
		{pod, "FI_PROVIDER=shm I_MPI_FABRICS=shm OMPI_MCA_btl=self,vader", "FI_PROVIDER=tcp I_MPI_FABRICS " + noDevices},
		{pod, "OMPI_MCA_btl=tcp,self OMPI_MCA_pml=ob1 OMPI_MCA_coll=^han OMPI_MCA_osc=sm,pt2pt I_MPI_PIN=0 A=b=c B=", ""},
		{pod, "OMPI_MCA_pml=ucx OMPI_MCA_btl=^vader,tcp,openib", "OMPI_MCA_pml=^ucx,cm,yalla " + noDevices},
		{node, "OMPI_MCA_btl=self,tcp,openib OMPI_MCA_osc=^rdma,ucx", "OMPI_MCA_osc=^rdma,ucx,portals4 " + noDevices},
		{pod, "OMPI_MCA_btl_tcp_if_include=ib0 PRTE_MCA_prte_if_exclude=eth0", "OMPI_MCA_btl_tcp_if_include=eth0 PRTE_MCA_prte_if_exclude=lo"},
		{
			node, "I_MPI_HYDRA_BOOTSTRAP=slurm I_MPI_HYDRA_BOOTSTRAP_EXEC_EXTRA_ARGS=-x HYDRA_BOOTSTRAP=slurm OMPI_MCA_plm=slurm",
			"I_MPI_HYDRA_BOOTSTRAP=fork I_MPI_HYDRA_BOOTSTRAP_EXEC_EXTRA_ARGS HYDRA_BOOTSTRAP HYDRA_LAUNCHER=fork OMPI_MCA_plm=isolated",
		},
		{node, "I_MPI_PMI_LIBRARY=libpmi2.so SLURM_STEP_NUM_TASKS=1", "I_MPI_PMI_LIBRARY"},
		{node, "I_MPI_PMI_LIBRARY=libpmi2.so SLURM_STEP_NUM_TASKS=2 PMI_RANK=1", ""},
		{pod, "I_MPI_PMI_LIBRARY=libpmi2.so SLURM_STEP_NUM_TASKS=2 PMI_RANK=1 PMIX_RANK=1", "I_MPI_PMI_LIBRARY PMI_RANK PMIX_RANK"},
		{launched, "PMIX_MCA_gds=hash PMIX_INSTALL_PREFIX=/opt OMPI_MCA_hwloc_base_binding_policy=core", ""},
		{
			launched, "PATH=/bin HYDRA_LAUNCHER_EXTRA_ARGS=-x I_MPI_HYDRA_BOOTSTRAP=slurm",
			"PATH=/lam:/bin HYDRA_LAUNCHER_EXTRA_ARGS I_MPI_HYDRA_BOOTSTRAP=ssh OMPI_MCA_hwloc_base_binding_policy=none",
		},
		{launched, "", "PATH=/lam:/bin:/usr/bin"},
		{launched, ScriptVariable + "=1", "PATH"},
		{pod, "", components + "SYSTEM_DEFAULT:/dev/shm/lam:USER_DEFAULT"},
		{pod, "OMPI_MCA_mca_base_component_path=/a:/b", components + "/a:/dev/shm/lam:/b OMPI_MCA_mca_base_component_path"},
		{pod, components + "/a:/dev/shm/lam", ""},
		{Target{Set: vars{"A": "2"}}, "A=1 B=1", "A=2 B=1"},
		{Target{Temp: "/own"}, "", "TMPDIR=/own OMPI_MCA_orte_tmpdir_base=/own PRTE_MCA_prte_tmpdir_base=/own I_MPI_TMPDIR=/own"},
		{Target{Temp: "/own"}, "TMPDIR=/site", "TMPDIR=/site OMPI_MCA_orte_tmpdir_base=/own PRTE_MCA_prte_tmpdir_base=/own I_MPI_TMPDIR=/own"},
	} {
		env := Make(strings.Fields(c.env), c.target)
		got := parse(env)
		if len(got) != len(env) {
			t.Errorf("%s: a variable is set twice: %q", c.env, env)
		}
		if c.want == "" {
			c.want = c.env
		}
		for entry := range strings.FieldsSeq(c.want) {
			key, want, set := strings.Cut(entry, "=")
			if value, ok := got[key]; ok != set || value != want {
				t.Errorf("%s (pod: %v): %s is %q (set: %v), want %s", c.env, c.target.Pod, key, value, ok, entry)
			}
		}
	}
}

func TestFromFiles(t *testing.T) {
	t.Chdir(t.TempDir())
	for path, text := range map[string]string{
		"ompi/bin/ompi_info":               "",
		"ompi/etc/openmpi-mca-params.conf": "# btl_tcp_if_exclude = x\n btl_tcp_if_include = ib0\nbtl_openib_if_include=mlx5_0\npml = ucx\n",
		"ompi/etc/prte-mca-params.conf":    "prte_if_include=eno1",
		"home/.openmpi/mca-params.conf":    "oob_tcp_if_exclude=eth0\n",
	} {
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	const btl, oob, prte = "OMPI_MCA_btl_tcp_if_include=ib0 ", "OMPI_MCA_oob_tcp_if_exclude=eth0 ", "PRTE_MCA_prte_if_include=eno1"
	for _, c := range []struct{ env, launcher, want string }{
		{"HOME=home", "ompi/bin/mpirun", btl + oob + prte},
		{"PATH=other:ompi/bin", "script", btl + prte},
		{"OPAL_PREFIX=ompi OMPI_MCA_btl_tcp_if_include=lo", "script", prte},
		{"HOME=home OMPI_MCA_mca_base_param_files=none", "ompi/bin/mpirun", prte},
		{"", "script", ""},
	} {
		if got := FromFiles(strings.Fields(c.env), c.launcher); !slices.Equal(got, strings.Fields(c.want)) {
			t.Errorf("%s %s: got %q, want %s", c.env, c.launcher, got, c.want)
		}
	}
}
