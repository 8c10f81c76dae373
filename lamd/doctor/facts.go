package doctor

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/lampause/lampause/internal/base/version"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/filesys"
	rlimits "github.com/lampause/lampause/internal/kernel/limits"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/job"
)

// factsLimit bounds the questions to other programs: Slurm's controller may be down.
const factsLimit = 5 * time.Second

// Facts describes the machine for a bug report. Variables, settings and mount options are picked by name,
// since others may hold secrets.
func Facts(ctx context.Context, c Config) []Result {
	ctx, cancel := context.WithTimeout(ctx, factsLimit)
	defer cancel()
	row := func(check string, facts map[string]string) Result {
		r := Result{Check: check, Status: OK, Detail: "for bug reports"}
		if len(facts) > 0 {
			r.Facts = &facts
		}
		return r
	}
	return []Result{
		row("versions", systemFacts()), row("kernel features", featureFacts()), row("kernel settings", settingFacts()),
		row("resource limits", limitFacts(ctx)), row("MPI", mpiFacts(ctx)), row("file systems", c.mountFacts()),
		row("Slurm", slurmFacts(ctx)),
	}
}

func systemFacts() map[string]string {
	groups, _ := os.Getgroups()            // none, then
	cpu, _ := procfs.CPUInfo("model name") // likewise
	return map[string]string{
		"lampause": version.Build().String(),
		"kernel":   kernel.Release(),
		"system":   pick(readText("/etc/os-release"), "=", "PRETTY_NAME")["PRETTY_NAME"],
		"cpu":      cpu,
		"cpus":     strconv.Itoa(runtime.NumCPU()),
		"user":     fmt.Sprintf("uid %d, %d groups", os.Geteuid(), len(groups)),
	}
}

func featureFacts() map[string]string {
	facts := map[string]string{}
	for _, f := range kernel.Features() {
		facts[string(f.Name)] = "yes"
		if err := f.Name.Check(); err != nil {
			facts[string(f.Name)] = fmt.Sprintf("no: %v; %s", err, f.Without)
		}
	}
	return facts
}

func settingFacts() map[string]string {
	facts := pick(readText("/proc/self/status"), ":", "Seccomp", "NoNewPrivs", "CapEff")
	facts["security label"] = readText("/proc/self/attr/current")
	for _, name := range []string{
		"user.max_user_namespaces", "user.max_net_namespaces", "kernel.unprivileged_userns_clone", "kernel.yama.ptrace_scope",
		"kernel.apparmor_restrict_unprivileged_userns", "kernel.pid_max", "vm.overcommit_memory", "vm.max_map_count",
	} {
		if value := sysctl(name); value != "" {
			facts[name] = value
		}
	}
	return facts
}

func limitFacts(ctx context.Context) map[string]string {
	own, err := rlimits.Own(ctx)
	if err != nil {
		return map[string]string{"error": err.Error()}
	}
	facts := map[string]string{}
	for name, l := range own {
		facts[name] = strings.ReplaceAll(fmt.Sprintf("soft %d, hard %d", l.Soft, l.Hard), fmt.Sprint(^uint64(0)), "unlimited")
	}
	return facts
}

func mpiFacts(ctx context.Context) map[string]string {
	facts := map[string]string{"compiler": ask(ctx, Compiler(), "-show")}
	addVariables(facts, "LOADEDMODULES", "UCX_TLS", "UCX_NET_DEVICES", "FI_PROVIDER", "I_MPI_FABRICS", "I_MPI_PMI_LIBRARY",
		"OMPI_MCA_pml", "OMPI_MCA_btl", "OMPI_MCA_mtl", "LD_PRELOAD")
	return facts
}

func slurmFacts(ctx context.Context) map[string]string {
	// Without a configuration, even scontrol --version searches the network for a controller.
	if readText("/etc/slurm/slurm.conf")+os.Getenv("SLURM_CONF")+os.Getenv("SLURM_JOB_ID") == "" {
		return map[string]string{"version": "not asked: no job and no slurm.conf"}
	}
	installed := ask(ctx, "scontrol", "--version")
	facts := pick(ask(ctx, "scontrol", "show", "config"), "=", "SLURM_VERSION", "JobRequeue", "KillWait", "MpiDefault",
		"PreemptMode", "ProctrackType", "TaskPlugin", "SelectTypeParameters", "JobContainerType")
	facts["version"] = installed
	addVariables(facts, "SLURM_JOB_NUM_NODES", "SLURM_NTASKS", "SLURM_CPUS_ON_NODE", "SLURM_CPUS_PER_TASK", "SLURM_RESTART_COUNT")
	return facts
}

func (c Config) mountFacts() map[string]string {
	facts := map[string]string{}
	mounts, _ := procfs.Mounts(procfs.Self) // no descriptions, then
	wd, _ := os.Getwd()                     // left out, then
	for name, dir := range map[string]string{
		"working directory": wd, "home": os.Getenv("HOME"), "TMPDIR": os.TempDir(), "state directory": c.State,
		"/dev/shm": "/dev/shm", "/proc": "/proc", "control groups": "/sys/fs/cgroup",
	} {
		if !filepath.IsAbs(dir) {
			continue
		}
		dir, _, err := filesys.Nearest(dir)
		if err == nil {
			dir, err = filepath.EvalSymlinks(dir)
		}
		if err == nil {
			facts[name] = describeMount(mounts, dir)
		}
	}
	return facts
}

// describeMount returns the type of the file system of dir, and the options that matter.
func describeMount(mounts []procfs.Mount, dir string) (text string) {
	matter := strings.Fields("ro noexec vers soft nolock local_lock flock localflock noflock noac nocto lookupcache hidepid size")
	longest := 0
	for _, m := range mounts {
		if len(m.Point) < longest || m.Point != "/" && !job.Within(dir, []string{m.Point}) {
			continue
		}
		longest, text = len(m.Point), m.Type
		for option := range strings.SplitSeq(m.Options+","+m.SuperOptions, ",") {
			if name, _, _ := strings.Cut(option, "="); slices.Contains(matter, name) && !slices.Contains(strings.Fields(text), option) {
				text += " " + option
			}
		}
	}
	return text
}

func addVariables(facts map[string]string, names ...string) {
	for _, name := range names {
		if value, ok := os.LookupEnv(name); ok {
			facts[name] = value
		}
	}
}

// pick returns the values of some keys, from lines of a key, sep and a value.
func pick(text, sep string, keys ...string) map[string]string {
	facts := map[string]string{}
	for line := range strings.Lines(text) {
		if key, value, _ := strings.Cut(line, sep); slices.Contains(keys, strings.TrimSpace(key)) {
			facts[strings.TrimSpace(key)] = strings.Trim(value, " \t\n\"")
		}
	}
	return facts
}

// ask returns what a program prints, or why it failed.
func ask(ctx context.Context, argv ...string) string {
	cmd := exec.CommandContext(ctx, argv[0], argv[1:]...)
	cmd.WaitDelay = time.Second
	out, err := cmd.Output()
	if err != nil {
		return err.Error()
	}
	return strings.TrimSpace(string(out))
}

func sysctl(name string) string { return readText("/proc/sys/" + strings.ReplaceAll(name, ".", "/")) }

// readText returns the text of a file, "" if it cannot be read.
func readText(path string) string {
	text, _ := os.ReadFile(path)
	return strings.Trim(string(text), "\n\x00")
}
