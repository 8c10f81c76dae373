// Package node is the part of the srun stand-in that works on one node, as slurmstepd does for srun.
//
// Dial starts an agent: a child process on this node, or a command of the keeper on another. The two
// exchange gob messages over the agent's standard input and output. The agent serves one request, and the
// end of its input tells it that srun is gone. There are no timeouts: a silent node is being replaced.
package node

import (
	"encoding/gob"
	"fmt"
	"io/fs"
	"sync"
	"syscall"
	"time"

	"github.com/lampause/lampause/batch/internal/step/bind"
	"github.com/lampause/lampause/batch/internal/step/layout"
	"github.com/lampause/lampause/batch/internal/step/mpi"
	"github.com/lampause/lampause/batch/internal/step/registry"
	"github.com/lampause/lampause/job"
)

// The arguments of "lam step" that make it an agent, or the start of a task.
const (
	AgentFlag = "--lam-node"
	TaskFlag  = "--lam-task"
)

// Version numbers the protocol: the flags above, Order, Report and a task's setup. An srun or agent from a
// checkpoint starts the program that is installed by then, so every earlier version has to stay served. The
// side that starts the other chooses; release c984175b sends no number, which means 1.
const Version = 1

// checkVersion refuses a request of a later release.
func checkVersion(asked int) error {
	if asked > Version {
		return fmt.Errorf("this step needs version %d of lampause's step protocol, and the installed lam has up to %d: install the newer release again", asked, Version)
	}
	return nil
}

// greeting precedes an agent's messages, in all versions. The shell that starts it may print something first.
const greeting = "lampause step agent 1\n"

// Order is a message to an agent. The first has one of the requests.
type Order struct {
	Version int
	Launch  *Launch
	Store   *Store
	Reserve *Reserve
	List    string // the path of a registry, whose running steps are asked for

	Data    []byte // standard input of the tasks, or content of the file
	DataEnd bool
	Signal  syscall.Signal // for all processes of the step
	MPI     *mpi.Message
}

// Report is a message from an agent.
type Report struct {
	Stdout, Stderr []byte
	Consumed       int // bytes of Data that no task needs any more
	Exits          []Exit
	Waiting        bool
	Grant          *registry.Grant
	Steps          []registry.Grant
	MPI            *mpi.Message

	Done    bool   // the last message
	Problem string // with Done: why the request failed, for the user
}

// Exit is the end of a task.
type Exit struct {
	Rank   int
	Status syscall.WaitStatus
}

// Launch asks to run the tasks of one node.
type Launch struct {
	Share   layout.Share
	Tasks   []Task
	Env     map[string]string // of all tasks
	Dir     string
	Umask   int
	Limits  job.Limits
	Binding *bind.Policy
	MPI     *mpi.Setup

	Prolog, Epilog     string
	Unbuffered, Append bool
	MakeDirs           bool // for output files
}

// Task is one task of a Launch.
type Task struct {
	Rank  int
	Argv  []string
	Env   map[string]string // in addition to that of the Launch
	Label string            // precedes each line of output
	// Files that the node opens for standard input, output and error; "" connects a stream to srun.
	Stdin, Stdout, Stderr string
}

// Store asks to write a file.
type Store struct {
	Path     string
	Mode     fs.FileMode
	Modified time.Time // zero: now
	Replace  bool
}

// Reserve asks for a place in the node's registry, which is held until the connection ends.
type Reserve struct {
	Path    string
	Request layout.Request
	By      registry.Srun
}

// sender is safe for concurrent use.
type sender[T any] struct {
	mu      sync.Mutex
	encoder *gob.Encoder
}

// Send sends a message. If the other end is gone, the receiving direction finds out.
func (s *sender[T]) Send(message T) {
	s.mu.Lock()
	defer s.mu.Unlock()
	_ = s.encoder.Encode(message)
}
