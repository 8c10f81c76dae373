package pause

import "github.com/lampause/lampause/pause/internal/memory"

func (c *Config) memoryOptions() memory.Options {
	return memory.Options{
		Backing: string(c.Backing), Budget: c.Budget, ImagesInMemory: c.ImagesInMemory, NoTracking: c.NoTracking,
		Workers: c.Workers, Log: c.Log, MayLinger: c.Lingered != nil,
	}
}
