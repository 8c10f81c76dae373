// Command run measures lampause on this machine: ./run bench. It prints a table
// (-o md: as Markdown; -o json: everything) and with -json FILE
// writes the figures there. It needs bin/lam and bin/lamd (./run build), MPICH,
// Open MPI and a quiet machine; it refuses to run more polling ranks than there are cores.
package main

import (
	"bytes"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/rs/zerolog"

	"github.com/lampause/lampause/bench"
)

func main() { os.Exit(run()) }

func run() int {
	var s bench.Suite
	var kernels, parts, workloads, out, format string
	flag.StringVar(&s.Lam, "lam", filepath.Join(os.Getenv("LAM_BIN"), "lam"), "the lam program (default: in $LAM_BIN, else bin/lam)")
	flag.IntVar(&s.Ranks, "ranks", 0, "number of ranks (default: the cores, at most 4)")
	flag.IntVar(&s.Rounds, "rounds", 0, "repetitions (default: 5, 3 in default and the parts of speed, full and cost, and 1 in cost-job)")
	flag.Func("sizes", "memory of a rank in the parts of speed and full and in cost-growth, a list of `MB` (default 250,2500)", func(list string) error {
		for _, word := range words(list) {
			mb, err := strconv.Atoi(word)
			if err != nil {
				return fmt.Errorf("%q is no number of megabytes", word)
			}
			s.SizesMB = append(s.SizesMB, mb)
		}
		return nil
	})
	flag.IntVar(&s.PerNode, "ppn", 64, "`ranks` a node in the parts wide and serial; crowd has twice as many")
	flag.DurationVar(&s.LAMMPSTime, "lammps-time", 20*time.Minute, "length of one run in the part "+bench.LAMMPSPart)
	flag.DurationVar(&s.LAMMPSInterval, "lammps-interval", 0, "time between the checkpoints of LAMMPS (default: that of lam sbatch)")
	flag.IntVar(&s.CostMB, "cost-mb", 500, "memory of a rank in the parts of cost, in default and in cost-job, `MB`")
	flag.DurationVar(&s.CostTime, "cost-time", 20*time.Minute, "length of the job of the part cost-job")
	flag.StringVar(&s.SiteMPIs, "ofi-mpi", "", "the `directories` with mpicc and mpiexec for the part ofi, separated by commas; an empty one is the system's Open MPI")
	flag.StringVar(&workloads, "files-only", "", "the `workloads` of the part files, by the names in its report (default: all)")
	flag.Float64Var(&s.FilesScale, "files-scale", 1, "`factor` for the sizes of these workloads")
	flag.DurationVar(&s.FilesInterval, "files-interval", 0, "time between their checkpoints, such as 2s (default: that of lam batch)")
	flag.IntVar(&s.MB, "mb", 500, "memory of all ranks together for stall and recovery, MB")
	flag.StringVar(&kernels, "kernels", bench.DefaultKernels, "NAS kernels that are compared")
	flag.StringVar(&parts, "parts", "", "what to measure, of: "+bench.AllParts+" "+bench.FabricPart+" speed, which is "+bench.SpeedParts+
		"; full, which is durable "+bench.FullParts+"; hostnet, which is steps connects quiet; "+
		"cost, which is cost-meter cost-node cost-cluster cost-few cost-idle cost-growth cost-rivals cost-move; "+
		"ofi; default; cost-job; resumed; "+bench.LAMMPSPart+" (default: all but the last five)")
	flag.StringVar(&format, "o", bench.Table, "what to print: table, md or json")
	flag.StringVar(&out, "json", "", "write the figures to this file")
	flag.Parse()
	if s.Lam == "lam" {
		s.Lam = "bin/lam"
	}
	s.WithSlurm, s.WithNodes = withSlurm, withNodes
	s.Kernels = words(kernels)
	s.Parts = words(parts)
	s.FilesOnly = words(workloads)
	s.Log = zerolog.New(zerolog.ConsoleWriter{Out: os.Stderr}).With().Timestamp().Logger()
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	lam, err := filepath.Abs(s.Lam)
	if err == nil {
		s.Lam = lam
		err = measure(ctx, &s, format, out)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	return 0
}

func words(list string) []string {
	return strings.FieldsFunc(list, func(r rune) bool { return r == ',' || r == ' ' })
}

// measure runs the suite and prints what it has, also after an error.
func measure(ctx context.Context, s *bench.Suite, format, out string) error {
	if err := bench.Write(io.Discard, bench.Result{}, format); err != nil { // before all the work
		return err
	}
	result, failed := s.Run(ctx)
	if result.Ranks == 0 {
		return failed
	}
	errs := []error{failed, bench.Write(os.Stdout, result, format)}
	if out != "" {
		var text bytes.Buffer
		errs = append(errs, bench.Write(&text, result, bench.JSON), os.WriteFile(out, text.Bytes(), 0o644))
	}
	return errors.Join(errs...)
}
