package e2e

import (
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/lampause/lampause/test/formattest"
	"github.com/lampause/lampause/test/sitetest"
	"github.com/lampause/lampause/test/tier"
)

// In the hosts' network, programs see the addresses, ports and abstract names that they would see alone on their first hosts.
func TestHostNames(t *testing.T) {
	tier.Site(t)
	for _, lacks := range tier.Names(t, 1, "nonet", "rhel8+nonet") {
		t.Run(lacks, func(t *testing.T) {
			sitetest.Imitate(t, strings.Split(lacks, "+")...)
			users := usersHere(t)
			m := switchOn(t, users[len(users)-1], 4)
			m.addInterfaces()
			if out, err := m.bootHosts("-H", "h1,h2,h3,h4", "--net", "10.50.0.0/24"); err != nil {
				t.Fatalf("%v\n%s", err, out)
			}
			defer func() {
				if t.Failed() { // while the machines are there
					m.showLogs()
				}
			}()
			if out := m.startPython("ownfilter.py", "off").endsWith(0); out != "filtered\nfiltered\n" {
				t.Errorf("with a filter of its own the program says %q", out)
			}
			m.nameInterfaces()
			m.runTwins()
			m.must("lam", "halt", "--purge")
		})
	}
}

// addInterfaces gives each host a second network, an IPv6 address, and an address that all have. h3 and h4 have another
// name for their first interface, and h1 has servers.
func (m *machines) addInterfaces() {
	for n := 1; n <= 4; n++ {
		m.do("wire ip link add i%d master lan up type veth peer name ib0 netns $(cat $dir/h%[1]d.pid)", n)
		m.do(`nsenter --target $(cat $dir/h%d.pid) --net sh -ec '`+
			`if [ %[1]d -gt 2 ]; then ip link set eno1 down; ip link set eno1 name ens2; ip link set ens2 up; fi; `+
			`ip link set ib0 up; ip address add 10.60.0.%[1]d/24 dev ib0; ip address add fd00::%[1]d/64 dev ib0 nodad; `+
			`ip link add docker0 up type bridge; ip address add 172.17.0.1/16 dev docker0'`, n)
		m.do(`printf '10.60.0.%d h%[1]d-ib\n10.50.0.%[1]d h%[1]d.site\nfd00::%[1]d h%[1]d-v6\n' >>$dir/hosts`, n)
	}
	m.do("%s </dev/null >&2 &", m.stranger("h1", `named = socket.socket(socket.AF_UNIX)
named.bind("\0service")
named.listen()
server = socket.create_server(("10.60.0.1", 7100))
while True: server.accept()`))
	m.do("until nsenter --target $(cat $dir/h1.pid) --net ss -Hltn 'sport = 7100' | grep -q .; do sleep 0.05; done")
}

func (m *machines) startPython(name, interval string, args ...string) *run {
	script, err := os.ReadFile("testdata/" + name)
	formattest.Must(m.t, err)
	line := []string{"-n", "2", "-ppn", "1", "-H", "h1,h2", "--ckpt-interval", interval, "--launcher", "pmi", "/usr/bin/python3", "-c", string(script)}
	return m.start(3*time.Minute, append(line, args...)...)
}

// nameInterfaces starts both MPIs with settings that name interfaces, after a pod has moved to a host with other names.
func (m *machines) nameInterfaces() {
	m.buildOpenMPI("../../examples/pairs.c")
	m.env = slices.DeleteFunc(m.env, func(v string) bool { return strings.Contains(v, "btl_tcp_if_include=") }) // of the site
	const steps = `echo at c; until [ -e $HOME/c ]; do sleep 0.1; done
UCX_NET_DEVICES=ib0 FI_TCP_IFACE=ib0 mpiexec.mpich -iface eno1 -n 2 -ppn 1 pairs -n 3 &&
mpirun.openmpi --mca btl_tcp_if_include ib0 --mca oob_tcp_if_include 10.50.0.0/24 -n 2 -N 1 pairs.openmpi -n 3 &&
mpirun.openmpi --mca btl_tcp_if_exclude lo,docker0 -n 2 -N 1 pairs.openmpi -n 3`
	want := "at c\n" + strings.Repeat(m.reference(2, 1, []string{"pairs", "-n", "3"}), 3)
	r := m.start(3*time.Minute, "-n", "2", "-ppn", "1", "-H", "h1,h2", "--ckpt-interval", "1h", "--launcher", "none", "sh", "-c", steps)
	r.awaitText("at c")
	id := m.awaitNewestJob()
	m.must("lam", "checkpoint", id.String())
	m.must("lam", "drain", "h1")
	m.must("lam", "drain", "--off", "h1")
	if at := m.nodeOf(id, 0); at != "h3" && at != "h4" {
		m.t.Fatalf("pod 0 is on %s", at)
	}
	formattest.Must(m.t, os.WriteFile(m.dir+"/c", nil, 0o644))
	if out := r.endsWith(0); out != want {
		m.t.Errorf("the programs say\n%s\nwant\n%s", out, want)
	}
}

// runTwins runs one program twice on the same hosts, one of which is lost. Each must see what a plain run sees.
func (m *machines) runTwins() {
	formattest.Must(m.t, os.WriteFile(m.dir+"/plain", nil, 0o644))
	m.do("(for r in 0 1; do PMI_RANK=$r nsenter --target $(cat $dir/h$((r+1)).pid) --net --mount "+
		"timeout 60 /usr/bin/python3 - %s plain <testdata/names.py & done; wait) >%[1]s/plain", m.dir)
	want, err := os.ReadFile(m.dir + "/plain")
	formattest.Must(m.t, err)
	// A client that is bound to the wildcard address leaves h1 from its second address.
	m.do("nsenter --target $(cat $dir/h1.pid) --net ip route replace 10.50.0.0/24 dev eno1 src 10.60.0.1")
	twins := map[string]*run{}
	var recovered []func() bool
	for _, name := range []string{"one", "two"} {
		twins[name] = m.startPython("names.py", "1h", m.dir, name)
		twins[name].awaitText("at the gate")
		id := m.awaitNewestJob()
		m.checkpointTwice(id)
		recovered = append(recovered, func() bool { return m.job(id).Recoveries == 1 })
	}
	m.do("fail h2")
	m.await(time.Minute, "the recoveries", func() bool { return recovered[0]() && recovered[1]() })
	for _, name := range []string{"two", "one"} {
		formattest.Must(m.t, os.WriteFile(m.dir+"/"+name, nil, 0o644))
		if diff := cmp.Diff(string(want), twins[name].endsWith(0)); diff != "" {
			m.t.Errorf("job %s (-plain +protected):\n%s", name, diff)
		}
	}
}
