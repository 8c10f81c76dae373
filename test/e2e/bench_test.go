package e2e

import (
	"bufio"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/lampause/lampause/bench/eval"
	"github.com/lampause/lampause/test/tier"
)

// The evaluation on hosts that the user has booted: hydra reaches them by ssh, and the user's
// own commands switch one off and on, and boot the cluster anew.
func TestEvaluationOnHosts(t *testing.T) {
	tier.Site(t)
	asOneUser(t, func(t *testing.T, u user) {
		m := switchOn(t, u, 3)
		boot := []string{"-H", "h1,h2,h3", "--spares", "1"}
		if out, err := m.bootHosts(boot...); err != nil {
			t.Fatalf("%v\n%s", err, out)
		}
		ask, ssh := m.powerSwitch(), fmt.Sprintf("--launcher '%s'", m.launcher)
		cmd := m.command(8*time.Minute, "lam", "bench", "ep.B", "--booted", "--rounds", "1", "--out", filepath.Join(m.dir, "out"),
			"--fail-with", ask("fail $NODE"),
			"--revive-with", ask("machine $NODE ${NODE#h}")+" && lam grow "+ssh+" $NODE",
			"--reboot-with", "lam halt && lam boot "+ssh+" "+strings.Join(boot, " "))
		cmd.Env = append(cmd.Env, "HYDRA_LAUNCHER_EXTRA_ARGS="+strings.TrimPrefix(m.launcher, "ssh "))
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("%v\n%s", err, out)
		}
		r, err := eval.Read(filepath.Join(m.dir, "out", "result.json"))
		if err != nil {
			t.Fatal(err)
		}
		if c := r.Cases[0]; len(r.Cases) != 1 || c.Nodes != 2 || c.PlainS.N != 1 || c.DurableS.N != 1 || c.PauseMS.N != 1 || c.RebootMS.N != 1 || !strings.HasPrefix(r.Cluster, "hosts") {
			t.Errorf("on %s: %+v", r.Cluster, c)
		}
		if nodes := m.must("lam", "nodes"); strings.Count(nodes, "alive") != 3 {
			t.Errorf("the cluster is not as it was:\n%s", nodes)
		}
	})
}

// powerSwitch lets programs on the machines give orders to the machines' script. It returns
// what makes the shell command for an order.
func (m *machines) powerSwitch() func(order string) string {
	m.t.Helper()
	open := func(name string) *os.File {
		path := filepath.Join(m.dir, name)
		if err := syscall.Mkfifo(path, 0o600); err != nil {
			m.t.Fatal(err)
		}
		f, err := os.OpenFile(path, os.O_RDWR, 0)
		if err == nil {
			err = f.Chown(m.uid, m.uid)
		}
		if err != nil {
			m.t.Fatal(err)
		}
		return f
	}
	orders, answers, ended := open("orders"), open("answers"), make(chan struct{})
	go func() {
		defer close(ended)
		for lines := bufio.NewScanner(orders); lines.Scan(); {
			_, _ = fmt.Fprintln(m.orders, lines.Text()) // then there is no "done"
			m.answers.Scan()
			_, _ = fmt.Fprintln(answers, m.answers.Text())
		}
	}()
	m.t.Cleanup(func() {
		_ = orders.Close()
		<-ended
		_ = answers.Close()
	})
	return func(order string) string {
		return fmt.Sprintf(`echo "%s" >%s && read said <%s && test "$said" = done`, order, orders.Name(), answers.Name())
	}
}
