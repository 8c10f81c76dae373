package memory

import (
	"os"
	"testing"
	"testing/fstest"
)

// TestAvailable goes through what limits memory.
func TestAvailable(t *testing.T) {
	const (
		v1      = "35 31 0:32 / /sys/fs/cgroup/memory rw,relatime - cgroup cgroup rw,memory\n"
		v2      = "41 31 0:38 / /sys/fs/cgroup rw,relatime shared:4 - cgroup2 cgroup2 rw,nsdelegate\n"
		inside  = "41 31 0:38 /docker/a /sys/fs/cgroup rw - cgroup2 cgroup rw\n"
		machine = "MemTotal: 9000 kB\nMemAvailable:   8000 kB\n"
		none    = "9223372036854771712\n"
	)
	const kb = 1024
	type files map[string]string
	for name, c := range map[string]struct {
		mounts, self, other string // other: groups of process 7
		files               files  // below /sys/fs/cgroup
		want                int64  // -1: an error
	}{
		"no groups":         {"", "", "", nil, 8000 * kb},
		"no limit":          {v2, "0::/job\n", "", files{"job/memory.max": "max\n", "job/memory.high": "max\n"}, 8000 * kb},
		"no limit, 1":       {v1, "4:memory:/job\n", "", files{"memory/job/memory.limit_in_bytes": none}, 8000 * kb},
		"max":               {v2, "0::/job\n", "", files{"job/memory.max": "1000000\n", "job/memory.high": "max\n", "job/memory.current": "600000\n", "job/memory.stat": "anon 5\n"}, 400000},
		"high":              {v2, "0::/job\n", "", files{"job/memory.max": "1000000\n", "job/memory.high": "900000\n", "job/memory.current": "600000\n", "job/memory.stat": "anon 5\n"}, 300000},
		"files go":          {v2, "0::/job\n", "", files{"job/memory.max": "1000000\n", "job/memory.current": "600000\n", "job/memory.stat": "file 9\nactive_file 200000\ninactive_file 100000\n"}, 700000},
		"files to write":    {v2, "0::/job\n", "", files{"job/memory.max": "1000000\n", "job/memory.current": "600000\n", "job/memory.stat": "file_dirty 50000\nfile_writeback 20000\ninactive_file 100000\n"}, 430000},
		"a level up":        {v2, "0::/job/step/x\n", "", files{"job/memory.max": "1000000\n", "job/memory.current": "900000\n", "job/memory.stat": "", "job/step/x/memory.max": "max"}, 100000},
		"version 1":         {v1, "4:memory:/job\n1:cpu:/\n", "", files{"memory/job/memory.limit_in_bytes": "1000000\n", "memory/job/memory.usage_in_bytes": "900000\n", "memory/job/memory.stat": "active_file 1\ntotal_active_file 50000\n"}, 150000},
		"both versions":     {v1 + v2, "4:cpu,memory:/job\n0::/\n", "", files{"memory/job/memory.limit_in_bytes": "1000000\n", "memory/job/memory.usage_in_bytes": "900000\n", "memory/job/memory.stat": ""}, 100000},
		"in a container":    {inside, "0::/docker/a/b\n", "", files{"memory.max": "1000000\n", "memory.current": "1\n", "memory.stat": "", "b/memory.max": "max"}, 999999},
		"not to be seen":    {inside, "0::/../c\n", "", files{"memory.max": "1000000\n", "memory.current": "1\n", "memory.stat": ""}, 999999},
		"that of a process": {v2, "0::/lam\n", "0::/job\n", files{"lam/memory.max": "max", "job/memory.max": "1000000\n", "job/memory.current": "950000\n", "job/memory.stat": ""}, 50000},
		"more than allowed": {v2, "0::/job\n", "", files{"job/memory.max": "1000000\n", "job/memory.current": "1100000\n", "job/memory.stat": ""}, -100000},
		"not a number":      {v2, "0::/job\n", "", files{"job/memory.max": "much\n"}, -1},
		"half told":         {v2, "0::/job\n", "", files{"job/memory.max": "1000000\n"}, -1},
	} {
		root := fstest.MapFS{}
		add := func(name, text string) { root[name] = &fstest.MapFile{Data: []byte(text)} }
		add("proc/meminfo", machine)
		add("proc/self/mountinfo", "22 1 0:2 / / rw - ext4 /dev/vda rw\n"+c.mounts)
		add("proc/self/cgroup", c.self)
		add("proc/7/cgroup", c.other)
		for name, text := range c.files {
			add("sys/fs/cgroup/"+name, text)
		}
		limit, err := tightest(root, []int{7, 8}, false)
		got, size := limit.left, limit.size
		if err != nil != (c.want == -1) || err == nil && got != c.want {
			t.Errorf("%s: %d, %v, want %d", name, got, err, c.want)
		}
		if limited := c.want != 8000*kb; err == nil && limited != (size == 1000000 || size == 900000) || err == nil && !limited && size != 9000*kb {
			t.Errorf("%s: %d bytes in all", name, size)
		}
	}
	if n := NewPool(nil, Options{}).available(os.Getpid()); n <= 0 {
		t.Errorf("%d bytes here", n)
	}
	if left, size, err := ForImages(); err != nil || left <= 0 || size < left {
		t.Errorf("%d of %d bytes here: %v", left, size, err)
	}
}
