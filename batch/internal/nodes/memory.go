package nodes

import (
	"encoding/json"

	"github.com/lampause/lampause/job"
)

// What a daemon cannot see of its job's memory, in bytes: the script's own process, and the command that has started each node.
const (
	batchStepMemory = 48 << 20
	srunMemory      = 8 << 20
)

// polledArgs returns the arguments that tell the daemons of a job on some nodes of a polled limit.
func polledArgs(l job.PolledLimit, nodes int) []string {
	if !l.IsSet() {
		return nil
	}
	l.Root = 1 // of the node's pid namespace
	l.Resident = max(1, l.Resident-batchStepMemory-int64(nodes)*srunMemory)
	text, _ := json.Marshal(l) //nolint:errchkjson // numbers
	return []string{"--polled-memory=" + string(text)}
}
