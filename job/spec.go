package job

import (
	"cmp"
	"fmt"
	"slices"
	"time"
)

// Policy words of a Spec.
const (
	OnFailurePause   = "pause"   // roll back in place, restart the lost ranks on spares
	OnFailureRestart = "restart" // restart the whole job from the last epoch
	OnFailureAbort   = "abort"   // end the job

	NoSpareWait  = "wait"  // stay frozen until a spare arrives
	NoSpareAbort = "abort" // end the job with ExitCheckpoint
	NoSpareShare = "share" // put its ranks on nodes that have others

	WarmSpareAuto   = "auto"   // a spare holds the memory of large pods ready, unless ranks use its cores
	WarmSpareAlways = "always" // also then
	WarmSpareNever  = "never"  // it only stores their images

	MapByBlock = "block" // fill a node before the next
	MapByNode  = "node"  // deal the ranks round the nodes

	ClassLow    = "low"    // gives way to urgent jobs
	ClassNormal = "normal" // neither
	ClassUrgent = "urgent" // low jobs stand still where it needs their processors

	LauncherOpenMPI = "openmpi" // orterun, prterun
	LauncherHydra   = "hydra"   // mpiexec.hydra and those that are like it
	LauncherNone    = "none"    // any program, which reaches the other hosts with ssh

	OutputLive      = "live"      // forward at once
	OutputCommitted = "committed" // forward with the epoch that covers it

	FabricRDMA   = "rdma"   // lampause's libfabric provider, over verbs
	FabricSocket = "socket" // the same over TCP
	FabricOFI    = "ofi"    // the same over the site's libfabric

	NetworkHost = "host" // the only one; see OneNetwork

	// OneNetwork is why the options that chose a network up to release 0.5 have no effect.
	OneNetwork = "every job uses the hosts' own network, also behind a firewall"

	SignalNone = "none" // no signal takes a checkpoint
)

// CkptSignals lists the signals that can take a checkpoint, and SignalNone.
func CkptSignals() []string { return []string{"USR1", "USR2", "TSTP", SignalNone} }

// HostSlots asks for at most Slots ranks on Node; Spare keeps it free of ranks
// until one is lost. Slots 0 means "as many as the node has cores".
type HostSlots struct {
	Node  NodeID `json:"node"`
	Slots int    `json:"slots"`
	Spare bool   `json:"spare,omitempty"`
}

// Spec is what mpirun asks for. It is data only: uid and gid are set by the
// lamd that received it from the peer credentials of the socket, never by the
// client.
type Spec struct {
	Name string   `json:"name"`           // base name of Argv[0] unless given
	Argv []string `json:"argv"`           // Argv[0] is an absolute path
	Arg0 string   `json:"arg0,omitempty"` // what the program gets instead of Argv[0]: the word that the user typed; empty = Argv[0]
	Env  []string `json:"env"`            // KEY=value, complete
	Dir  string   `json:"dir"`            // working directory, absolute
	UID  uint32   `json:"uid"`
	GID  uint32   `json:"gid"`

	Groups []uint32 `json:"groups,omitempty"` // the others that the user is in

	PIDs PIDs `json:"pids,omitzero"` // drawn by that cluster, unless they are given

	Inherited *Inherited `json:"inherited,omitempty"` // nil: what the node's daemon has

	// More are the programs of the last ranks when a job has several (MPMD);
	// the first ranks, those that are left, run Argv.
	More []Program `json:"more,omitempty"`

	// Launcher is the kind of an MPI's own launcher, Argv, which runs in the first pod
	// and starts up to Slots processes in all of them; empty when the
	// pods start the ranks. Such a job has one rank per pod, its keeper.
	Launcher string `json:"launcher,omitempty"`
	Slots    int    `json:"slots,omitempty"`
	// Crowded says that nodes of the job share processors, which its launcher does not
	// know: each would bind its first process to the same core. Set by the scheduler.
	Crowded bool `json:"crowded,omitempty"`
	// BatchJob is the id of the batch job whose cluster runs this job. Messages use it, and name no command of a cluster.
	BatchJob string `json:"batch_job,omitempty"`
	// Hostnames name the pods of a launcher after the nodes of a Slurm allocation; empty = lam-jJOB-pPOD.
	Hostnames []string `json:"hostnames,omitempty"`
	Script    *Script  `json:"script,omitempty"` // nil unless the launcher is a batch script

	Ranks  int         `json:"ranks"`             // >= 1, of all programs; given by the scheduler with a Launcher
	PPN    int         `json:"ppn,omitempty"`     // ranks per node, 0 = fill slots
	MapBy  string      `json:"map_by"`            // MapBy*
	RankBy string      `json:"rank_by,omitempty"` // MapBy*: how ranks are numbered that are mapped otherwise; empty = as MapBy
	Hosts  []HostSlots `json:"hosts,omitempty"`   // empty = every compute node
	Spares int         `json:"spares,omitempty"`  // spares wanted, 0 = what the pool has
	Bind   Binding     `json:"bind,omitzero"`
	Class  string      `json:"class,omitempty"` // Class*; empty = ClassNormal

	CkptInterval time.Duration `json:"ckpt_interval_ns"`       // 0 = off
	CkptAuto     bool          `json:"ckpt_auto,omitempty"`    // CkptInterval may grow with what a checkpoint costs
	CkptSignal   string        `json:"ckpt_signal,omitempty"`  // one of CkptSignals, sent to mpirun or `lam attach`; empty = SignalNone
	OnFailure    string        `json:"on_failure"`             // OnFailure*
	NoSpare      string        `json:"no_spare"`               // NoSpare*
	WarmSpare    string        `json:"warm_spare,omitempty"`   // WarmSpare*; empty = WarmSpareAuto
	NoQuorum     time.Duration `json:"no_quorum_ns,omitempty"` // how long the job may be without contact to its mpirun, 0 = for ever
	Replicas     int           `json:"replicas"`               // K >= 1, default 2
	Files        string        `json:"files"`                  // a FilePolicy
	FilesDirs    []string      `json:"files_dirs,omitempty"`   // FilesUndo: all below these goes back with the job; absolute, without links
	FilesKey     string        `json:"files_key,omitempty"`    // names the journals of these, in every cluster that the job comes to
	Backing      string        `json:"backing,omitempty"`      // auto|copy|fork|disk, empty = auto: whether a checkpoint copies memory, or writes it from a fork
	Output       string        `json:"output"`                 // Output*
	CrashRetries int           `json:"crash_retries"`
	Preflight    bool          `json:"preflight,omitempty"`
	StdinRank    Rank          `json:"stdin_rank,omitempty"` // the rank that reads the standard input

	// Only the log of a release up to 0.5 has these, from which the addresses of its pods follow.
	OldNetwork  string `json:"network,omitempty"`
	OldPodRange string `json:"pod_range,omitempty"`

	// FirstHosts are set by the cluster, by pod. Inside the job all their addresses lead to the pods, wherever those move.
	FirstHosts []NodeAddresses `json:"first_hosts,omitempty"`

	Fabric string `json:"fabric,omitempty"` // Fabric*; empty = the MPI's own TCP

	MPILibrary string `json:"mpi_library,omitempty"` // with Fabric: absolute path of the MPI library that programs get in place of their own

	FilesExempt     []string `json:"files_exempt,omitempty"`            // patterns for Exempt: never rolled back, and never reported
	FilesAsideLimit int64    `json:"files_aside_limit_bytes,omitempty"` // budget for what rollbacks set aside, 0 = the default

	OldPrograms []string `json:"old_programs,omitempty"` // directories with earlier builds of lampause; set by a restart
}

// Program is what some ranks of a job run. The fields are those of Spec.
type Program struct {
	Ranks int      `json:"ranks"` // >= 1
	Argv  []string `json:"argv"`
	Arg0  string   `json:"arg0,omitempty"`
	Env   []string `json:"env"`
	Dir   string   `json:"dir"`
}

// Words are the arguments that the program gets, with its name in front.
func (p *Program) Words() []string {
	words := slices.Clone(p.Argv)
	words[0] = cmp.Or(p.Arg0, words[0])
	return words
}

// Program returns what rank r runs, and the number of that program from 0,
// which MPI calls its MPI_APPNUM.
func (s *Spec) Program(r Rank) (p Program, number int) {
	all := s.Programs()
	next := 0
	for i, p := range all {
		if next += p.Ranks; int(r) < next {
			return p, i
		}
	}
	return all[0], 0
}

// Programs returns all programs of the job, in the order of their ranks.
func (s *Spec) Programs() []Program {
	first := Program{Ranks: s.Ranks, Argv: s.Argv, Arg0: s.Arg0, Env: s.Env, Dir: s.Dir}
	for _, m := range s.More {
		first.Ranks -= m.Ranks
	}
	return append([]Program{first}, s.More...)
}

// Processes is how many slots the job takes.
func (s *Spec) Processes() int {
	if s.Launcher != "" {
		return s.Slots
	}
	return s.Ranks
}

// Member returns the word for a rank of the job in messages: a host, if the job's own launcher starts the
// ranks.
func (s *Spec) Member() string {
	if s.Launcher != "" {
		return "host"
	}
	return "rank"
}

// Validate reports the first thing wrong with s.
//
// Expected errors: one that names the field and its value.
func (s *Spec) Validate() error {
	for _, p := range s.Programs() {
		if err := p.validate(); err != nil {
			return err
		}
	}
	if err := cmp.Or(s.Bind.validate(), s.PIDs.validate()); err != nil {
		return err
	}
	switch {
	case s.Ranks < 1 || s.Ranks > MaxRanks:
		return fmt.Errorf("number of ranks %d: not in 1..%d", s.Ranks, MaxRanks)
	case s.Launcher != "" && (s.Slots < 1 || s.Slots > MaxRanks):
		return fmt.Errorf("number of processes %d: not in 1..%d", s.Slots, MaxRanks)
	case s.Launcher != "" && len(s.More) > 0:
		return fmt.Errorf("several programs of launcher %s: it has them in its own command line", s.Launcher)
	case s.PPN < 0:
		return fmt.Errorf("ranks per node %d: negative", s.PPN)
	case s.Replicas < 1 || s.Replicas > 8:
		return fmt.Errorf("replicas %d: not in 1..8", s.Replicas)
	case s.NoQuorum < 0:
		return fmt.Errorf("time without a quorum %v: negative", s.NoQuorum)
	case s.CkptInterval < 0:
		return fmt.Errorf("checkpoint interval %v: negative", s.CkptInterval)
	case s.StdinRank < 0 || int(s.StdinRank) >= s.Ranks:
		return fmt.Errorf("rank %d for the standard input: not in 0..%d", s.StdinRank, s.Ranks-1)
	case s.CrashRetries < 0:
		return fmt.Errorf("crash retries %d: negative", s.CrashRetries)
	case s.MPILibrary != "" && (s.MPILibrary[0] != '/' || s.Fabric == ""):
		return fmt.Errorf("MPI library %q: needs an absolute path, and a fabric", s.MPILibrary)
	}
	for _, w := range []struct {
		name, got string
		want      []string
	}{
		{"launcher", s.Launcher, []string{"", LauncherOpenMPI, LauncherHydra, LauncherNone}},
		{"checkpoint signal", s.CkptSignal, append(CkptSignals(), "")},
		{"fabric", s.Fabric, []string{"", FabricOFI, FabricRDMA, FabricSocket}},
		{"class", s.Class, []string{"", ClassLow, ClassNormal, ClassUrgent}},
		{"map-by", s.MapBy, []string{MapByBlock, MapByNode}},
		{"rank-by", s.RankBy, []string{"", MapByBlock, MapByNode}},
		{"on-failure", s.OnFailure, []string{OnFailurePause, OnFailureRestart, OnFailureAbort}},
		{"no-spare", s.NoSpare, []string{NoSpareWait, NoSpareShare, NoSpareAbort}},
		{"warm-spare", s.WarmSpare, []string{"", WarmSpareAuto, WarmSpareAlways, WarmSpareNever}},
		{"output", s.Output, []string{OutputLive, OutputCommitted}},
		{"files", s.Files, FilePolicies()},
		{"backing", s.Backing, []string{"", "auto", "copy", "fork", "disk"}},
	} {
		if !oneOf(w.got, w.want) {
			return fmt.Errorf("%s %q: not one of %v", w.name, w.got, w.want)
		}
	}
	return s.validateFiles()
}

func (p *Program) validate() error {
	switch {
	case len(p.Argv) == 0 || p.Argv[0] == "":
		return fmt.Errorf("no program given")
	case p.Argv[0][0] != '/':
		return fmt.Errorf("program %q: not an absolute path", p.Argv[0])
	case p.Dir == "" || p.Dir[0] != '/':
		return fmt.Errorf("working directory %q: not an absolute path", p.Dir)
	case p.Ranks < 1 || p.Ranks > MaxRanks:
		return fmt.Errorf("number of ranks %d of %s: not in 1..%d", p.Ranks, p.Argv[0], MaxRanks)
	}
	return nil
}

// MaxRanks bounds a job. The control plane is built for 1,000 nodes.
const MaxRanks = 1 << 16

func oneOf(s string, words []string) bool {
	for _, w := range words {
		if s == w {
			return true
		}
	}
	return false
}
