package rankenv

import (
	"net"
	"net/netip"
	"path/filepath"
	"slices"
	"strings"

	"github.com/lampause/lampause/internal/base/statefile"
	"github.com/lampause/lampause/internal/kernel/arch"
)

// LinkOf returns the name of the interface that has the address of a pod, inside that.
func LinkOf(pod netip.Addr) string {
	links, _ := net.Interfaces() // else it is the usual one
	for _, l := range links {
		all, _ := l.Addrs() // likewise
		if l.Flags&net.FlagUp != 0 && slices.ContainsFunc(all, func(a net.Addr) bool { return strings.HasPrefix(a.String(), pod.String()+"/") }) {
			return l.Name
		}
	}
	return PodLink
}

// PodInterfaces returns the value in a pod for an MCA parameter that names network interfaces; ok is false
// for any other parameter.
func PodInterfaces(param string) (value string, ok bool) {
	component, list, _ := strings.Cut(param, "_if_")
	if !slices.Contains([]string{"btl_tcp", "oob_tcp", "prte"}, component) {
		return "", false
	}
	value, ok = map[string]string{"include": PodLink, "exclude": "lo"}[list]
	return value, ok
}

// renameInterfaces replaces the host's interfaces by the pod's. It adds no variable: the defaults suit a
// pod, and Open MPI gives up TCP when both if_include and if_exclude are set, from whatever sources.
func (v vars) renameInterfaces(t Target) {
	for key := range v {
		_, param, _ := strings.Cut(key, "_MCA_")
		if value, ok := PodInterfaces(param); ok {
			v[key] = strings.Replace(value, PodLink, t.link(), 1)
		} else if matches(key, "MPIR_CVAR_NEMESIS_TCP_NETWORK_IFACE", "GLOO_SOCKET_IFNAME") {
			v[key] = t.link()
		}
	}
}

// Relink returns env with the interface of the present host as the one for Overrule, or nil if env has that. An
// environment may come from another host, by a launcher or by a move. link is called only for one of a pod.
func Relink(env []string, link func() string) []string {
	i := slices.IndexFunc(env, func(entry string) bool { return strings.HasPrefix(entry, linkVariable+"=") })
	if i < 0 && slices.Contains(env, "UCX_TCP_KEEPIDLE=inf") && slices.Contains(env, "UCX_NET_DEVICES="+PodLink) { // of a pod of release 0.3 or earlier
		env, i = append(slices.Clone(env), linkVariable+"="+PodLink), len(env)
	}
	if i < 0 || env[i] == linkVariable+"=lo" {
		return nil
	}
	if name := link(); name != "" && env[i] != linkVariable+"="+name {
		return slices.Replace(slices.Clone(env), i, i+1, linkVariable+"="+name)
	}
	return nil
}

// isDaemon reports whether a program is what Open MPI's launcher starts on other hosts, with its own settings as options.
func isDaemon(exe string) bool { return matches(filepath.Base(exe), "orted", "prted") }

// renameDaemonInterfaces is renameInterfaces for these options.
func renameDaemonInterfaces(argv []string, t Target) []string {
	out := slices.Clone(argv)
	for i := 2; t.Pod && i < len(out); i++ {
		if value, _ := PodInterfaces(out[i-1]); value == PodLink && strings.HasSuffix(out[i-2], "mca") {
			out[i] = t.link()
		}
	}
	return out
}

// selectHydraInterface replaces the interface by which hydra's proxies reach their launcher, if one is named.
func (v vars) selectHydraInterface(t Target) {
	for _, key := range []string{"HYDRA_IFACE", "I_MPI_HYDRA_IFACE"} {
		if _, ok := v[key]; ok {
			v[key] = t.link()
		}
	}
}

// avoidIPv6 keeps Open MPI from the host's IPv6 addresses, which it finds in /proc.
func (v vars) avoidIPv6() {
	v["OMPI_MCA_btl_tcp_disable_family"], v["OMPI_MCA_oob_tcp_disable_ipv6_family"], v["PRTE_MCA_oob_tcp_disable_ipv6_family"] = "6", "1", "1"
}

// FromFiles returns the interface settings of Open MPI's parameter files as variables, except those that env
// has. Added to env, they let Make overrule the files. launcher is the path of the job's launcher; if that is
// not Open MPI's, the installation is looked for in PATH. Call it as the job's owner.
func FromFiles(env []string, launcher string) []string {
	v, found := parse(env), vars{}
	for prefix, paths := range v.paramFiles(launcher) {
		for _, path := range paths {
			text, _ := statefile.Read(path, statefile.Small) // Open MPI also skips a file that it cannot read
			for line := range strings.Lines(string(text)) {
				param, value, _ := strings.Cut(line, "=")
				param = strings.TrimSpace(param)
				_, inherited := v[prefix+param]
				if _, ok := PodInterfaces(param); ok && !inherited {
					found.setDefault(prefix+param, strings.TrimSpace(value))
				}
			}
		}
	}
	return found.list(nil)
}

// paramFiles returns the parameter files of Open MPI and PRRTE, by the prefix of their variables.
func (v vars) paramFiles(launcher string) map[string][]string {
	ompi := []string{v["HOME"] + "/.openmpi/mca-params.conf"}
	prte := []string{v["HOME"] + "/.prte/mca-params.conf"}
	for _, dir := range v.configDirs(launcher) {
		ompi, prte = append(ompi, dir+"/openmpi-mca-params.conf"), append(prte, dir+"/prte-mca-params.conf")
	}
	for _, key := range []string{"OMPI_MCA_mca_param_files", "OMPI_MCA_mca_base_param_files"} {
		if list, ok := v[key]; ok {
			ompi = strings.FieldsFunc(list, func(r rune) bool { return r == ',' || r == ':' })
		}
	}
	return map[string][]string{"OMPI_MCA_": ompi, "PRTE_MCA_": prte}
}

// configDirs returns where the installation of Open MPI may have its parameter files.
func (v vars) configDirs(launcher string) []string {
	if dir := v["OPAL_SYSCONFDIR"]; dir != "" {
		return []string{dir}
	}
	if prefix := v["OPAL_PREFIX"]; prefix != "" {
		return []string{prefix + "/etc"}
	}
	for _, bin := range slices.Concat([]string{filepath.Dir(launcher)}, filepath.SplitList(v["PATH"])) {
		info, err := filepath.EvalSymlinks(filepath.Join(bin, "ompi_info"))
		if err != nil {
			continue
		}
		switch prefix := filepath.Dir(filepath.Dir(info)); prefix {
		case "/usr": // Debian's packages
			return []string{"/etc/openmpi", "/etc"}
		case "/usr/lib64/openmpi": // Red Hat's
			return []string{"/etc/openmpi-" + arch.Machine}
		default:
			return []string{prefix + "/etc"}
		}
	}
	return nil
}
