package addresses

import (
	"os"
	"strconv"
	"sync"

	"github.com/lampause/lampause/intercept"
)

// hostNamespace names the network namespace of init.
//
//nolint:gochecknoglobals // it never changes
var hostNamespace = sync.OnceValue(func() string {
	name, _ := os.Readlink("/proc/self/ns/net") // else the kernel has only one
	return name
})

// isInHostNamespace is false for a caller that has made a network namespace, as a container may. Its addresses are its own.
func isInHostNamespace(c *intercept.Call) bool {
	var name string
	err := c.Thread.AsInit(func() (err error) {
		name, err = os.Readlink("/proc/" + strconv.Itoa(c.Thread.ID) + "/ns/net")
		return err
	})
	return err != nil || name == hostNamespace()
}
