package bench

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/lampause/lampause/job"
)

// sitePart compares mpirun --fabric ofi with the same MPI directly on the same provider of libfabric. It must be named.
const sitePart = "ofi"

// siteBar returns the aim for a ratio over the provider tcp.
func siteBar(what string) float64 {
	switch what {
	case oneWay(8), oneWay(1 << 20):
		return 1.10
	case oneWay(64 << 10):
		return 1.20
	}
	return 1.05
}

// siteMPI is an MPI with libfabric, and one provider of that.
type siteMPI struct {
	Library
	bin      string // its commands; "": those in PATH
	provider string
}

// findSiteMPI returns the MPI whose mpicc and mpiexec are in bin. For "" that is the system's Open MPI.
func findSiteMPI(bin string) siteMPI {
	m := siteMPI{Library: OpenMPI(""), bin: bin}
	if bin == "" {
		return m
	}
	if _, err := exec.LookPath(filepath.Join(bin, "ompi_info")); err != nil {
		m.Library = MPICH()
	}
	m.Library = m.WithCompiler(filepath.Join(bin, "mpicc"))
	m.launcher = func(context.Context) (string, error) { return exec.LookPath(filepath.Join(bin, "mpiexec")) }
	return m
}

// describe names the MPI with its major version, which its launcher prints first.
func (m siteMPI) describe(ctx context.Context) string {
	launcher, _ := m.launcher(ctx)                                      // the runs report its absence
	said, _ := exec.CommandContext(ctx, launcher, "--version").Output() // likewise
	for word := range strings.FieldsSeq(string(said)) {
		if major, _, dotted := strings.Cut(word, "."); dotted && strings.Trim(major, "0123456789") == "" {
			return m.Name + " " + major
		}
	}
	return m.Name
}

// ways run two ranks on a node each. The provider shm reaches only one node, where MPI's own shared memory is turned off.
func (m siteMPI) ways(c *Cluster) []way {
	settings, perNode := []string{"FI_PROVIDER=" + m.provider, "MPIR_CVAR_NOLOCAL=1", "LAM_FABRIC_SHM=0", "LAM_FABRIC_STATS=1"}, 1
	if m.bin != "" { // as its module would
		settings = append(settings, "LD_LIBRARY_PATH="+filepath.Join(m.bin, "../lib"))
	}
	if m.provider == "shm" {
		perNode = 2
	}
	ours := func(ctx context.Context, _ int, words ...string) (Outcome, error) {
		c.extra = append(slices.Clip(settings), "PATH="+strings.TrimPrefix(m.bin+":", ":")+os.Getenv("PATH"))
		r, err := c.Start(ctx, "bench", nil, slices.Concat([]string{"--fabric", job.FabricOFI, "-n", "2", "-ppn", strconv.Itoa(perNode)}, words)...)
		if err != nil {
			return Outcome{}, err
		}
		o, err := Good(r.Wait())
		if err == nil && SumFabricCounters(o.Stderr).Carried() != job.FabricOFI {
			err = fmt.Errorf("the messages took another way: %q", o.Stderr)
		}
		return o, err
	}
	direct := func(ctx context.Context, _ int, words ...string) (Outcome, error) {
		words = slices.Concat([]string{
			"env", "MPIR_CVAR_CH4_NETMOD=ofi", "OMPI_MCA_pml=cm", "OMPI_MCA_mtl=ofi", "OMPI_MCA_mtl_ofi_provider_include=" + m.provider,
		}, settings, words)
		if perNode == 2 {
			return m.run(ctx, append(m.here("2"), words...))
		}
		return m.OnPlainNodes(ctx, 2, slices.Insert(words, 1, "FI_TCP_IFACE=eth0")...)
	}
	return []way{{name: "lampause", run: ours}, {name: "directly", run: direct}}
}

// siteComparison is a run of sitePart.
type siteComparison struct {
	suite   *Suite
	cluster *Cluster
	rows    rows
}

// measure does nothing unless the part is named.
func (r *siteComparison) measure(ctx context.Context) (err error) {
	s := r.suite
	if !slices.Contains(s.Parts, sitePart) {
		return nil
	}
	if r.cluster, err = Boot(ctx, BootOptions{Lam: s.Lam, Dir: s.dir, Nodes: 2, Spares: 1, Slots: 2}); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, r.cluster.Halt(ctx)) }()
	r.cluster.warm = false
	for bin := range strings.SplitSeq(s.SiteMPIs, ",") {
		m := findSiteMPI(bin)
		s.Log.Info().Str("part", sitePart).Str("mpi", m.describe(ctx)).Msg("measuring")
		if err := r.compareMPI(ctx, m); err != nil {
			return fmt.Errorf("bench: %s: %w", sitePart, err)
		}
	}
	return nil
}

func (r *siteComparison) compareMPI(ctx context.Context, m siteMPI) error {
	s := r.suite
	if err := m.Build(ctx, s.dir, append([]string{Trips}, s.Kernels...)...); err != nil {
		return err
	}
	providers := []string{"tcp"}
	if m.Name == MPICH().Name { // Open MPI refuses a provider that reaches no other node
		providers = append(providers, "shm")
	}
	for _, provider := range providers {
		programs := []string{Trips}
		if m.provider = provider; provider == "tcp" {
			programs = append(programs, s.Kernels...)
		}
		for _, program := range programs {
			all, err := s.compare(ctx, m.ways(r.cluster), program)
			if err != nil {
				return err
			}
			for _, one := range all {
				r.addRows(m.describe(ctx)+" over "+provider, one, provider == "tcp")
			}
		}
	}
	return nil
}

// addRows adds a comparison, with the ratios of its rounds.
func (r *siteComparison) addRows(title string, c Comparison, judged bool) {
	l, ours, theirs := &r.rows, c.Ways[0], c.Ways[1]
	l.add(title+", "+c.What, c.Unit, ours.Sample, "--fabric ofi")
	l.add("  "+theirs.Name, c.Unit, theirs.Sample, "under its own launcher")
	ratio := Summarize(Ratios(ours.Sample.Values, theirs.Sample.Values))
	if bar := siteBar(c.What); judged {
		l.judge("  ratio", "", ratio, bar, fmt.Sprintf("<= %.2f", bar), "")
	} else {
		l.add("  ratio", "", ratio, "")
	}
}
