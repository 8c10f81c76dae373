package system

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/batch/internal/host"
	"github.com/lampause/lampause/batch/internal/system/archive"
	"github.com/lampause/lampause/job"
)

// Sandbox is the scratch directory of a job that uses HTCondor's file transfer. After the checkpoint
// exit code, HTCondor copies files from it to the access point, and starts the job again in place. After an
// eviction it puts those copies into a new sandbox, without links, times and, by default, directories.
//
// So the whole sandbox, with the ledger in it, travels as one archive. That also replaces the file journal.
type Sandbox struct {
	Dir string
	ad  classAd
	run string // as in Job

	inherits bool // the user asks for the checkpoints of another job

	arrived map[string]int64 // the Unix times of the results that HTCondor has brought from an earlier run
}

// Names in the sandbox.
const (
	archiveName = ".lam"
	stateName   = ".lam.d"
	originName  = stateName + "/origin"  // the path of the first sandbox
	lastRunName = stateName + "/run"     // in which lam was last called
	intactName  = stateName + "/intact"  // exists while nothing has run since the newest checkpoint
	partialName = stateName + "/partial" // the archive, while it is written
)

// SandboxInterval is the default time between checkpoints that are sent over the network whole.
const SandboxInterval = time.Hour

// HasSandbox reports whether the batch system transfers the checkpoints.
func (r Rules) HasSandbox() bool { return r.Sandbox != nil }

func (s *Sandbox) path(name string) string { return filepath.Join(s.Dir, name) }

// tree describes what belongs to the job, and not to HTCondor or this run.
func (s *Sandbox) tree() archive.Tree {
	exe, _ := os.Executable() // if it is in the sandbox, it comes again as an input
	own := append(s.ad.files("x509userproxy", "ScitokensFile"), archiveName, lastRunName, intactName, partialName,
		".job.ad", ".machine.ad", ".update.ad", ".update.ad.tmp", ".execution_overlay.ad", ".chirp.config", ".docker_sock", "lost+found")
	return archive.Tree{
		Dir: s.Dir,
		Skip: func(name string) bool {
			return slices.Contains(own, name) || s.path(name) == exe || strings.HasPrefix(name, "_condor_") || strings.HasPrefix(name, ".condor_")
		},
		KeepTime: s.ad.files("TransferInput", "Cmd", "In"), // with another time they would be sent back as output
	}
}

var errSecondCall = errors.New(`a job with file transfer can call lam only once: protect its whole script with eval "$(lam protect)"`)

// check refuses a submit file with which results would be lost or repeated.
func (s *Sandbox) check() error {
	list := "TransferCheckpoint"
	if s.ad[list] == "" {
		list = "TransferOutput"
	}
	last, _ := os.ReadFile(s.path(lastRunName)) // absent before the first call
	switch {
	case s.ad[list] != "" && !slices.Contains(s.ad.files(list), archiveName):
		return errors.New("checkpoints would not be transferred: write transfer_checkpoint_files = " + archiveName + " in the submit file")
	case s.ad["StreamOut"] == "true" || s.ad["StreamErr"] == "true":
		return errors.New("streamed output cannot be rolled back: remove stream_output and stream_error from the submit file")
	case string(last) == s.run:
		return errSecondCall
	}
	return nil
}

// Open brings the sandbox to the state of the newest checkpoint, and returns the path by which the program
// knows it.
func (s *Sandbox) Open() (origin string, err error) {
	dir, err := os.Open(s.Dir)
	if err != nil {
		return "", err
	}
	defer dir.Close()
	if errors.Is(unix.Flock(int(dir.Fd()), unix.LOCK_EX|unix.LOCK_NB), unix.EWOULDBLOCK) { // another call is restoring it
		return "", Unsuitable{Err: errSecondCall}
	}
	if err := s.check(); err != nil {
		return "", Unsuitable{Err: err}
	}
	if intact := os.Remove(s.path(intactName)) == nil; !intact {
		if _, err = os.Lstat(s.path(archiveName)); errors.Is(err, fs.ErrNotExist) {
			err = host.RemoveAll(s.path(stateName))
		} else {
			err = s.restore()
		}
	}
	if err != nil {
		return "", fmt.Errorf("restore the sandbox from %s: %w", archiveName, err)
	}
	if err := errors.Join(os.MkdirAll(s.path(stateName), 0o700), os.WriteFile(s.path(lastRunName), []byte(s.run), 0o600),
		os.WriteFile(s.path(s.ownerName()), nil, 0o600)); err != nil {
		return "", err
	}
	text, err := os.ReadFile(s.path(originName))
	if errors.Is(err, fs.ErrNotExist) {
		return s.Dir, os.WriteFile(s.path(originName), []byte(s.Dir), 0o600)
	}
	return string(text), err
}

// ownerName returns the name of the file that marks an archive as this job's.
func (s *Sandbox) ownerName() string { return stateName + "/owner-" + s.ad.id() }

// restore unpacks the archive. One that came with the input files would replace them by those of an older job.
func (s *Sandbox) restore() error {
	ours, err := archive.Has(s.path(archiveName), s.ownerName())
	if err != nil {
		return err
	}
	if !ours && !s.inherits {
		return Unsuitable{Err: errors.New("it is the checkpoint of another job: remove it from the input files")}
	}
	tree := s.tree()
	entries, err := os.ReadDir(s.Dir)
	s.arrived = map[string]int64{}
	for _, e := range entries {
		if info, err := e.Info(); err == nil && info.Mode().IsRegular() && !tree.Skip(e.Name()) && !slices.Contains(tree.KeepTime, e.Name()) {
			s.arrived[e.Name()] = info.ModTime().Unix()
		}
	}
	return errors.Join(err, tree.Restore(s.path(archiveName)))
}

// markResults has HTCondor send back the results of earlier runs. It leaves out a file whose time, in whole seconds,
// is still that of its arrival.
func (s *Sandbox) markResults() (err error) {
	for name, second := range s.arrived {
		if info, serr := os.Lstat(s.path(name)); serr == nil && info.Mode().IsRegular() && info.ModTime().Unix() == second {
			err = errors.Join(err, os.Chtimes(s.path(name), time.Time{}, info.ModTime().Add(-time.Second)))
		}
	}
	return err
}

// Unsuitable is a job that cannot be protected as it was submitted.
type Unsuitable struct{ Err error }

// Error implements error.
func (u Unsuitable) Error() string { return u.Err.Error() }

// ExitCode returns job.ExitConfig.
func (Unsuitable) ExitCode() int { return job.ExitConfig }

// Pack replaces the archive.
func (s *Sandbox) Pack() error {
	defer os.Remove(s.path(partialName))
	if err := s.tree().Write(s.path(partialName)); err != nil {
		return err
	}
	return os.Rename(s.path(partialName), s.path(archiveName))
}

// StateDir returns the directory of the ledger.
func (s *Sandbox) StateDir() string { return s.path(stateName) }

// HasArchive reports whether an earlier run has left a checkpoint.
func (s *Sandbox) HasArchive() bool {
	_, err := os.Lstat(s.path(archiveName))
	return err == nil
}

// TravelsOnEviction reports whether an eviction carries files into the next run, with or without a checkpoint.
func (s *Sandbox) TravelsOnEviction() bool {
	return s.ad.text("WhenToTransferOutput") == "ON_EXIT_OR_EVICT" || s.ad["TransferCheckpoint"] == ""
}

// MarkIntact has a restart in place use the files as they are.
func (s *Sandbox) MarkIntact() {
	_ = os.WriteFile(s.path(intactName), nil, 0o600) // without it the archive is restored
}

// Close prepares the transfer of the results, without the archive.
func (s *Sandbox) Close() error {
	return errors.Join(s.markResults(), host.RemoveAll(s.path(archiveName)))
}
