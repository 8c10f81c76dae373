package doctor

import (
	"cmp"
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"github.com/lampause/lampause/mpi/companion"
	"github.com/lampause/lampause/mpi/fabriccheck"
)

// Checks of the site's libfabric, on one host and between two.
const (
	checkSiteFabric      = "site's libfabric"
	checkSiteFabricHosts = "libfabric between hosts"
)

// withoutAdapter ends the detail of a provider that works, and is no faster than the default network.
const withoutAdapter = ", over IP"

const cureSiteFabric = "--fabric ofi would fall back to TCP. Load the module of the site's libfabric or name its file in LAM_FABRIC_LIBRARY, " +
	"and choose a provider with FI_PROVIDER; FI_LOG_LEVEL=warn makes it say more"

// siteFabricSettings returns the variables with which a job of this process would use the site's libfabric.
func siteFabricSettings(ctx context.Context) []string {
	env := slices.DeleteFunc(os.Environ(), func(entry string) bool {
		return !strings.HasPrefix(entry, "FI_") && !strings.HasPrefix(entry, "PSM") && !strings.HasPrefix(entry, "LD_LIBRARY_PATH=")
	})
	if provider := os.Getenv("FI_PROVIDER"); provider != "" && provider != "lam" {
		env = append(env, fabriccheck.ProviderVariable+"="+provider)
	}
	return append(env, fabriccheck.LoadVariable+"="+fabriccheck.FindLibrary(ctx, mpiLibrary(), os.Environ()))
}

// mpiLibrary returns the library that belongs to the MPI's compiler, or "" if it is not in the usual place.
func mpiLibrary() string {
	compiler, err := exec.LookPath(Compiler())
	if err != nil {
		return ""
	}
	found, _ := filepath.Glob(filepath.Join(filepath.Dir(compiler), "../lib*/libmpi.so")) // none for a strange name
	return cmp.Or(append(found, "")...)
}

// wantsSiteFabric reports whether the site's libfabric is worth a check: a host has one of these adapters, or the
// user has chosen a library or a provider.
func wantsSiteFabric(links []string) bool {
	return len(links) > 0 || os.Getenv("FI_PROVIDER")+os.Getenv(fabriccheck.LibraryVariable) != ""
}

// checkSite has two processes of this host use the site's libfabric, as the start of a job with --fabric ofi would.
func checkSite(ctx context.Context, links []string) []Result {
	if _, err := companion.Find(companion.FabricCheck); err != nil || !wantsSiteFabric(links) {
		return nil
	}
	var ends [2]fabriccheck.End
	defer ends[0].Close()
	defer ends[1].Close()
	p := fabriccheck.Pair{Hosts: [2]fabriccheck.Host{{Name: "this host", Do: ends[0].Do}, {Name: "this host", Do: ends[1].Do}}}
	p.TrySite(ctx, siteFabricSettings(ctx))
	if p.Failed() {
		return []Result{{Check: checkSiteFabric, Status: Warn, Detail: strings.TrimPrefix(p.Problem(), "this host: "), Cure: cureSiteFabric}}
	}
	core, _, _ := strings.Cut(p.Provider(), ";")
	overIP := slices.Contains([]string{"tcp", "net", "udp", "sockets"}, core)
	if overIP && len(links) > 0 {
		return []Result{{
			Check: checkSiteFabric, Status: Warn, Detail: p.Ports[0] + ", which does not use " + links[0],
			Cure: "--fabric ofi would gain nothing. Load a libfabric with a provider for that adapter, or change FI_PROVIDER",
		}}
	}
	r := Result{Check: checkSiteFabric, Status: OK, Detail: p.Ports[0] + ": two processes carry data with --fabric ofi"}
	if overIP {
		r.Detail += withoutAdapter
	}
	return []Result{r}
}

// SiteFabricBetween checks the site's libfabric between each host and the next. links are those of any host.
func SiteFabricBetween(ctx context.Context, hosts []fabriccheck.Host, links []string) []Result {
	if _, err := companion.Find(companion.FabricCheck); err != nil || len(hosts) < 2 || !wantsSiteFabric(links) {
		return nil
	}
	if slices.ContainsFunc(links, func(link string) bool { return strings.HasPrefix(link, "Slingshot ") }) {
		return []Result{{Check: checkSiteFabricHosts, Status: OK, Detail: "not tried: on Slingshot only the nodes of one step reach each other; each job checks that at its start"}}
	}
	settings := siteFabricSettings(ctx)
	pairs := tryPairs(hosts, func(p *fabriccheck.Pair) { p.TrySite(ctx, settings) })
	return reportPairs(pairs, Result{Check: checkSiteFabricHosts, Cure: cureSiteFabric})
}
