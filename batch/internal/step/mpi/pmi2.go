package mpi

import (
	"bufio"
	"bytes"
	"fmt"
	"io"
	"regexp"
	"strconv"
	"strings"
)

// relay connects a task to the PMI-1 server, through a translator if it asks for PMI-2.
func (n *Node) relay(rank int, task io.ReadWriteCloser, server io.ReadWriter) {
	defer task.Close()
	from := bufio.NewReader(task)
	first, err := from.ReadSlice('\n')
	if err != nil {
		return
	}
	if !bytes.Contains(first, []byte("pmi_version=2")) {
		go func() { _, _ = io.Copy(task, server) }()                         // until the task is gone
		_, _ = io.Copy(server, io.MultiReader(bytes.NewReader(first), from)) // likewise
		return
	}
	t := translator{Node: n, rank: rank, requests: server, replies: bufio.NewReader(server)}
	t.ask("init pmi_version=1 pmi_subversion=1")
	fmt.Fprintln(task, "cmd=response_to_init pmi_version=2 pmi_subversion=0 rc=0")
	for request := readRequest(from); request != nil; request = readRequest(from) {
		reply := "cmd=" + request["cmd"] + "-response;"
		if thread := request["thrid"]; thread != "" {
			reply += "thrid=" + thread + ";"
		}
		reply += t.answer(request)
		fmt.Fprintf(task, "%-*d%s", lengthDigits, len(reply), reply)
	}
}

// A message of PMI-2 is its length, then fields of the form "key=value;". Values keep their doubled semicolons here.
const lengthDigits = 6

var field = regexp.MustCompile(`([^=;]+)=((?:[^;]|;;)*);`)

// readRequest returns nil at the end of the input, or if that is malformed.
func readRequest(from io.Reader) map[string]string {
	header := make([]byte, lengthDigits)
	if _, err := io.ReadFull(from, header); err != nil {
		return nil
	}
	length, err := strconv.ParseUint(strings.TrimSpace(string(header)), 10, 32)
	if err != nil {
		return nil
	}
	body, request := make([]byte, length), map[string]string{}
	if _, err := io.ReadFull(from, body); err != nil {
		return nil
	}
	for _, m := range field.FindAllStringSubmatch(string(body), -1) {
		request[m[1]] = m[2]
	}
	return request
}

// PMI-1 has no room for white space in keys and values.
var (
	hideSpace = strings.NewReplacer(" ", "\x1e", "\n", "\x1f")
	showSpace = strings.NewReplacer("\x1e", " ", "\x1f", "\n")
)

// translator answers a task's PMI-2 requests.
type translator struct {
	*Node
	rank     int
	requests io.Writer
	replies  *bufio.Reader
}

func (t translator) answer(request map[string]string) string {
	key, ok := hideSpace.Replace(request["key"]), true
	switch request["cmd"] {
	case "fullinit":
		return fmt.Sprintf("rc=0;pmi-version=2;pmi-subversion=0;rank=%d;size=%d;appnum=0;debugged=FALSE;pmiverbose=FALSE;", t.rank, t.setup.Size)
	case "job-getid":
		return "rc=0;jobid=" + t.setup.ID + ";"
	case "kvs-get":
		return found(t.ask("get key=" + key))
	case "info-getjobattr":
		value := map[string]string{"PMI_process_mapping": t.setup.Mapping, "universeSize": strconv.Itoa(t.setup.Size)}[key]
		return found(value, value != "")
	case "info-getnodeattr":
		return found(t.attributes.read(key, strings.EqualFold(request["wait"], "true")))
	case "info-putnodeattr":
		t.attributes.post(key, request["value"])
	case "kvs-put":
		_, ok = t.ask("put key=" + key + " value=" + hideSpace.Replace(request["value"]))
	case "kvs-fence":
		_, ok = t.ask("barrier_in")
	case "finalize":
		_, ok = t.ask("finalize")
	case "abort":
		_, ok = t.ask("abort exitcode=1")
	default:
		ok = false
	}
	if !ok {
		return "rc=-1;errmsg=refused by lampause;"
	}
	return "rc=0;"
}

// ask makes a PMI-1 request.
func (t translator) ask(command string) (value string, ok bool) {
	fmt.Fprintf(t.requests, "cmd=%s\n", command)
	reply, err := t.replies.ReadString('\n')
	head, value, _ := strings.Cut(strings.TrimSuffix(reply, "\n"), " value=")
	return showSpace.Replace(value), err == nil && !strings.Contains(head, " rc=-")
}

func found(value string, ok bool) string {
	if !ok {
		return "rc=0;found=FALSE;"
	}
	return "rc=0;found=TRUE;value=" + value + ";"
}
