package pause

import (
	"os"
	"strconv"
	"strings"

	"github.com/lampause/lampause/internal/proc"
	"github.com/lampause/lampause/process"
)

// ownNamespace returns the kind of namespace, as "net", if o stands for one that its process
// and the init of that are in; else "". After a restart it stands for the one that they are
// in then. Time is left out: a restart gives the program another one than init has.
func ownNamespace(o *openFile) string {
	kind, _, ok := strings.Cut(o.link, ":[")
	if !ok || strings.Contains(kind, "/") || kind == "time" {
		return ""
	}
	dir := "/proc/" + strconv.Itoa(o.p.pid)
	for _, in := range []string{dir + "/ns", proc.Root(o.p.pid) + process.InitNamespaces} {
		if link, err := os.Readlink(in + "/" + kind); err != nil || link != o.link {
			return "" // it is refused as a file that a restart would not find
		}
	}
	return kind
}
