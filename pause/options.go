package pause

import (
	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/pause/internal/memory"
	"github.com/lampause/lampause/pause/internal/rollback"
	"github.com/lampause/lampause/pause/internal/snapshot"
)

func (c *Config) imageOf(e job.Epoch) image.Identity {
	return image.Identity{Job: c.Job, Pod: c.Pod, Epoch: e, Incarnation: c.Incarnation}
}

func (c *Config) memoryOptions() memory.Options {
	return memory.Options{
		Backing: string(c.Backing), Budget: c.Budget, ImagesInMemory: c.ImagesInMemory, NoTracking: c.NoTracking,
		Polled: c.Polled, Workers: c.Workers, Log: c.Log, MayLinger: c.Lingered != nil,
	}
}

func (c *Config) snapshotOptions() snapshot.Options {
	o := snapshot.Options{Files: c.Files, Temporary: c.Temporary, Own: c.Own, Durable: c.Durable, Alone: c.Alone, Identities: c.Identities, Times: c.Times, PIDs: c.PIDs}
	if o.CountHidden = c.HiddenLinks; o.CountHidden == nil {
		o.CountHidden = func(string) uint64 { return 0 }
	}
	if c.Whole {
		o.Scratch = c.Scratch
	}
	return o
}

func (c *Config) rollbackOptions() rollback.Options {
	return rollback.Options{
		Files: c.Files, Own: c.Own, Scratch: c.Scratch, Undone: c.Undone, Permit: c.Permit, Guard: c.Guard, Undo: c.Undo, FilesFreed: c.undoesFirst(),
		Abstract: c.Streams.AbstractNames(),
	}
}
