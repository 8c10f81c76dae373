package script_test

import (
	"strings"
	"testing"

	"github.com/lampause/lampause/test/slurmtest"
	"github.com/lampause/lampause/test/tier"
)

// TestEveryRunLooksAlike covers what a script sees of its node and of its checkpoints.
func TestEveryRunLooksAlike(t *testing.T) {
	tier.Site(t)
	run(t, slurmtest.StartSite(t, 4, "KillWait=60"), slurmtest.Sample(t, 2,
		onTwoNodes(story("name", keepsName)), story("hidden", hidden(".lam")), story("hidden-among-files", hidden(".")),
		onTwoNodes(story("nodes-hidden", hidden(".lam"))))...)
}

// meet has a server that outlives the move, and new ones, all reached by name and by the first address.
const meet = `import os, signal, socket, time
name = socket.gethostname()
address = socket.gethostbyname(name)
old = socket.create_server((address, 0))
print("before", flush=True)
while not os.path.exists(os.getcwd() + ".go"):
    time.sleep(0.2)
signal.signal(signal.SIGALRM, lambda *_: None)
signal.setitimer(signal.ITIMER_REAL, 0.002, 0.002)
for server in [old] + [socket.create_server((at, 0)) for at in ("", name, address)]:
    port = server.getsockname()[1]
    for to in (name, address, "::ffff:" + address):
        for timeout in (None, 30) * 20:
            with socket.create_connection((to, port), timeout) as client:
                client.send(b"x")
                assert server.accept()[0].recv(1) == b"x"
    server.close()
    print(os.strerror(socket.socket().connect_ex((address, port))))
signal.setitimer(signal.ITIMER_REAL, 0)
`

func keepsName(s site) { keepsNameWith(s, "--files=undo") }

func keepsNameWith(s site, option string) {
	s.write("meet.py", meet)
	const text = `#!/bin/bash
scontrol show hostnames >hosts
python3 meet.py
hostname; hostname -s; hostname -f; hostname -i | wc -w; srun -n1 hostname
mpiexec.hydra -f hosts -n 1 sh -c 'hostname; cat' # a rank that ends before its input gives Hydra SIGPIPE
mpirun.openmpi --hostfile hosts -n 1 hostname
squeue -h -j $SLURM_JOB_ID -o %T
`
	first := slurmtest.On(s.Nodes[:1])
	id := s.SubmitBy([]string{"lam", "sbatch", "--output=out", option, first}, text)
	s.AwaitText("out", "before", limit)
	s.Control("requeuehold", id)
	s.Await(id, limit, "PENDING")
	s.Control("update", "JobId="+id, "ReqNodeList="+s.Nodes[1])
	s.Control("release", id)
	s.resumes(id)
	s.AwaitText("out", "run 2, on "+s.Nodes[1], limit)
	s.Await(s.Submit(text, "--output=plain", first), limit, "COMPLETED")
	s.want("out", s.raw("plain"))
}

// hidden has a script walk, copy and empty the directory that has its checkpoints, in two runs.
func hidden(dir string) func(site) {
	const walk = `echo mine >data
find . ! -type d ! -name out; srun -N1 -n1 -r $((SLURM_NNODES - 1)) find . -name '*.json'
copy=$(mktemp -d); cp -a . $copy; rm $copy/out; cp -a $copy/. .; tar c -C $copy . | tar t | grep -v /$; rm -r $copy
chmod -R u+rwX .
find . -mindepth 1 ! -name out -delete
head -1 $0; hostname -i | wc -w; scontrol show hostnames x
`
	const seen = "./data\n./data\n#!/bin/bash -e\n1\nx\n"
	return func(s site) {
		id := s.submit("#!/bin/bash -e\n"+walk+waiting+walk+"lam job -o wide --lam-dir="+dir+" | grep -c slurm-lam-$SLURM_JOB_ID\n", "--lam-dir="+dir, "--preflight")
		s.AwaitText("out", "before", limit)
		s.Control("requeue", id)
		s.resumes(id)
		s.want("out", seen+"before\nafter\n"+seen+"1\n")
		if out := s.raw("out"); strings.Contains(out, "rolled back") || len(s.Nodes) > 1 && !strings.Contains(out, "job "+id+" (script)") {
			s.t.Error("a message is about lam's own files, or does not have Slurm's id")
		}
	}
}
