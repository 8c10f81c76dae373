package bench

import (
	"context"
	"fmt"
	"strings"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/mpi/companion"
)

// FabricPart is the part of a Suite that compares the provider of mpirun --fabric with libfabric's own.
const FabricPart = "fabric"

// FabricCounters are what the provider reports with LAM_FABRIC_STATS=1, added up over endpoints.
type FabricCounters struct {
	Endpoints   int `json:"endpoints"`
	Closings    int `json:"closings"`
	Resent      int `json:"resent"`
	SocketBytes int `json:"socket_bytes"`
	SharedBytes int `json:"shm_bytes"`
	VerbsBytes  int `json:"verbs_bytes"`
	OFIBytes    int `json:"ofi_bytes"`
}

// SumFabricCounters reads the standard error of ranks.
func SumFabricCounters(said string) (sum FabricCounters) {
	for _, report := range strings.Split(said, "lampause fabric: ")[1:] {
		var c FabricCounters
		if n, _ := fmt.Sscanf(report, "closings=%d resent=%d socket_bytes=%d shm_bytes=%d verbs_bytes=%d ofi_bytes=%d",
			&c.Closings, &c.Resent, &c.SocketBytes, &c.SharedBytes, &c.VerbsBytes, &c.OFIBytes); n < 5 { // the library of an older job lacks the last
			continue // a warning
		}
		sum.Endpoints++
		sum.Closings += c.Closings
		sum.Resent += c.Resent
		sum.SocketBytes += c.SocketBytes
		sum.SharedBytes += c.SharedBytes
		sum.VerbsBytes += c.VerbsBytes
		sum.OFIBytes += c.OFIBytes
	}
	return sum
}

// Carried names what carried messages between nodes: "verbs", "ofi", "sockets", "both" for sockets and one of those, or
// "neither".
func (c FabricCounters) Carried() string {
	switch {
	case c.VerbsBytes+c.OFIBytes > 0 && c.SocketBytes > 0:
		return "both"
	case c.OFIBytes > 0:
		return job.FabricOFI
	case c.VerbsBytes > 0:
		return "verbs"
	case c.SocketBytes > 0:
		return "sockets"
	}
	return "neither"
}

// fabricWays run Open MPI under its own launcher on plain nodes: over the socket wire of the provider in the
// file library, and over libfabric's TCP. Without the layered providers that is "net" in 1.17, and "tcp" later.
func fabricWays(library string) []way {
	over := func(ctx context.Context, providers string, words ...string) (Outcome, error) {
		return OpenMPI("").OnPlainNodes(ctx, 2, append([]string{
			"env", "OMPI_MCA_pml=cm", "OMPI_MCA_mtl=ofi", "OMPI_MCA_btl=self", "OMPI_MCA_mtl_ofi_provider_include=" + providers,
		}, words...)...)
	}
	return []way{
		{name: "socket wire", run: func(ctx context.Context, _ int, words ...string) (Outcome, error) {
			o, err := over(ctx, "lam", append([]string{
				"FI_PROVIDER=lam", "LD_PRELOAD=" + library, "LAM_FABRIC=socket", "LAM_FABRIC_SHM=0", "LAM_FABRIC_STATS=1",
			}, words...)...)
			if err == nil && SumFabricCounters(o.Stderr).Carried() != "sockets" {
				err = fmt.Errorf("the messages took another way: %q", o.Stderr)
			}
			return o, err
		}},
		{name: "libfabric's TCP provider", run: func(ctx context.Context, _ int, words ...string) (Outcome, error) {
			return over(ctx, "net,tcp", append([]string{"FI_PROVIDER=^ofi_rxm,ofi_rxd"}, words...)...)
		}},
	}
}

// compareFabric measures FabricPart, which needs no cluster.
func (s *Suite) compareFabric(ctx context.Context) error {
	if !s.wants(FabricPart) {
		return nil
	}
	s.Log.Info().Str("part", FabricPart).Msg("measuring")
	library, err := companion.Of(s.Lam, companion.FabricLibrary)
	if err == nil {
		err = OpenMPI("").Build(ctx, s.dir, Trips)
	}
	if err == nil {
		s.result.Fabric, err = s.compare(ctx, fabricWays(library), Trips)
	}
	if err != nil {
		return fmt.Errorf("bench: %s: %w", FabricPart, err)
	}
	return nil
}

// fabric adds a comparison of FabricPart, with the ratios of its rounds.
func (l *rows) fabric(c Comparison) {
	ours, theirs := c.Ways[0], c.Ways[1]
	l.add(c.What+", "+ours.Name, c.Unit, ours.Sample, "Open MPI under its own launcher")
	l.add("  "+theirs.Name, c.Unit, theirs.Sample, "")
	ratio := Summarize(Ratios(ours.Sample.Values, theirs.Sample.Values))
	if bar, ok := map[string]float64{oneWay(8): fabricShortBar, oneWay(1 << 20): fabricLongBar}[c.What]; ok {
		l.judge("  ratio", "", ratio, bar, fmt.Sprintf("<= %.2f", bar), "")
	} else {
		l.add("  ratio", "", ratio, "")
	}
}
