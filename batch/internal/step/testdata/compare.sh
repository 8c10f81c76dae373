#!/bin/bash
# Runs each line of the file "cases" with Slurm's srun and with the stand-in, in an allocation of three
# nodes with two CPUs each. Results go to slurm/N and stand-in/N.
unset SLURM_NTASKS_PER_NODE

# What the cases may use.
one() { srun -N1 -n1 -w n2 "$@"; }
two() { srun -N1 -n2 -w n1 "$@"; }
where() { srun "$@" sh -c 'echo $SLURM_PROCID $SLURMD_NODENAME $SLURM_NODEID $SLURM_LOCALID $SLURM_CPUS_ON_NODE' | sort -n; }
shape() { where "$@" | cut -d' ' -f1,3-; } # where Slurm is free to choose the nodes
bound() { two -l "$@" grep Cpus_allowed_list /proc/self/status | sort; }
variables() {
	srun -l "$@" /usr/bin/env | grep '^[0-9]*: SLURM' | grep -Ev 'PACK_GROUP|SLURMD_DEBUG' |
		sed -E 's/(PID|PORT|STEP_?ID|BIND|BIND_LIST)=.*/\1/' | sort
}
uncounted() { unset SLURM_NTASKS SLURM_NPROCS; }
await() { until [ -s "$1" ]; do sleep 0.05; done; }
gone() { while kill -0 "$(cat "$1")" 2>/dev/null; do sleep 0.05; done; }
script() { printf '#!/bin/sh\n%s\n' "$2" >"$1" && chmod +x "$1"; }
export -f one two where shape bound variables uncounted await gone script

run_cases() {
	local n=0 line
	mkdir "$1"
	while IFS= read -r line; do
		mkdir work
		(cd work && timeout 60 bash -o pipefail -c "$line" </dev/null >.out 2>.err; echo $? >.status)
		mv work "$1/$((n++))"
	done <cases
}

case $1 in
stand-in)
	PATH=$PWD/stand-ins:$PATH run_cases stand-in
	;;
keeper) # as in a pod
	mkdir /dev/shm/lam && cp hosts /dev/shm/lam/hosts
	lam keeper "${@:2}"
	rm -r /dev/shm/lam
	;;
*)
	run_cases slurm
	srun --overlap -n3 sh -c 'echo $(hostname -I) $SLURMD_NODENAME' >hosts
	mkdir stand-ins && ln -s ../lam stand-ins/srun && ln -s ../lam stand-ins/sbcast
	srun --overlap -N2 -n2 -x n1 --cpu-bind=none bash compare.sh keeper &
	bash compare.sh keeper /bin/bash compare.sh stand-in
	wait $!
	;;
esac
