# On a kernel without checkpoints, a program runs as without lam after a warning, and all that
# needs a checkpoint is refused.
expect() {
	want=$1 status=0
	shift
	echo input | "$@" >out 2>err || status=$?
	cat err
	[ $status = "$want" ]
	grep -q 'cannot protect.*openat2.*Linux 5.10' err
}
for command in batch "proc run"; do
	expect 7 lam $command sh -c 'cat; exit 7'
	[ "$(cat out)" = input ]
done
expect 78 lam boot --local 2
expect 78 lam batch --preflight touch ran
[ ! -e ran ]
