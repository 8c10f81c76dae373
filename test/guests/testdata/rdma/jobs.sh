# The test of rdma.sh. Open MPI runs mpicheck with two ranks on h1, and one on h2 or h3; the other is the spare.
# The test puts the variables cases, losses, settings, parts and want (the plain launcher's output) before this text.
# shellcheck shell=dash disable=SC2154
reach="--net 10.9.0.0/24 --launcher launch --slots 2 --wait 2m"
id=0

fail() {
	echo "WRONG: $*"
	tail -n 30 /tmp/out /tmp/err
	user 'lam events' | tail -n 60
	exit 1
}

# await COMMAND...: until it succeeds, while the job runs.
await() {
	for _ in $(seq 600); do
		"$@" && return
		[ ! -e /tmp/status ] || break
		sleep 0.2
	done
	fail "never came true: $*"
}

has() { [ "$(grep -c "$2" "$3")" -ge "$1" ]; }
checkpoint() { await user "lam checkpoint $id"; }
received() { on "$1" 'cat /sys/class/infiniband/rxe0/ports/1/hw_counters/rdma_recvs'; }
has_received() { [ "$(received "$1")" -ge "$2" ]; }
await_messages() { await has_received "$1" $(($(received "$1") + 50)); }
partner() { user 'lam nodes' | awk '/^h[23] / && $6 != "-" { print $1 }'; }

# start [FABRIC PROGRAM ARGUMENTS]
# Without shared memory, the two survivors have to connect anew as well. Ranks poll, so daemons come first.
# The hosts share no directory for a journal of files.
start() {
	id=$((id + 1))
	rm -f /tmp/status /run/gate
	: >/tmp/out
	{
		user "$settings LAM_FABRIC_STATS=1 LAM_FABRIC_SHM=0 mpirun --fabric ${1:-rdma} --ckpt-interval 1h --files seek -n 3 \
			--launcher openmpi --oversubscribe --bind-to none --mca mpi_yield_when_idle 1 /usr/bin/nice ${2:-fabric} /run/gate ${3:-$parts}" >/tmp/out 2>/tmp/err
		echo $? >/tmp/status
	} &
	await has 1 'ranks run' /tmp/out
	! grep -q 'falls back' /tmp/err || fail "the adapter is not used"
	host=$(partner)
	await_messages "$host"
}

finish() {
	touch /run/gate
	await test -e /tmp/status
	wait
	cat /tmp/err
	[ "$(cat /tmp/status)" = 0 ] || fail "exit status $(cat /tmp/status)"
	[ "$(grep -v '^#' /tmp/out)" = "$want" ] || fail "the output is not $want"
	for h in h1 h2 h3; do
		! on $h 'rdma resource show qp' | grep 'type RC' || fail "queue pairs are left on $h"
	done
}

case_doctor() {
	user 'lam doctor --quick' >/tmp/out || fail "exit status $?"
	grep 'RDMA from a pod *OK.*queue pairs carry data' /tmp/out || fail "no queue pair was connected"
	user 'LAM_FABRIC_SL=3 lam doctor --launcher launch --wait 1ms' >/tmp/out # no time for test jobs
	grep 'RDMA between hosts *OK.*h1 and h2 exchange data' /tmp/out || fail "no other host was connected"
}

case_losses() {
	start
	survivors=$(pidof fabric)
	[ "$(echo "$survivors" | wc -w)" = 2 ] || fail "the ranks of h1 are '$survivors'"
	for loss in $(seq "$losses"); do
		checkpoint
		lost=$host host=h$((5 - ${host#h}))
		usleep $((RANDOM * 10))
		echo "power off $lost"
		await has "$loss" 'rolling back' /tmp/err
		echo "power on $lost"
		await has "$loss" recovered /tmp/err
		await_messages "$host"
		echo "loss $loss: the ports have received $(received h1) messages on h1, and $(received "$host") on $host"
		for pid in $survivors; do kill -0 "$pid" || fail "rank $pid was not rolled back in place"; done
		! grep -q 'falls back' /tmp/err || fail "RDMA was given up"
		await on "$lost" true
		await user "lam grow --spare $reach $lost >/dev/null 2>&1"
	done
	finish
	has 3 'socket_bytes=0 .*verbs_bytes=[1-9]' /tmp/err || fail "not all messages went over verbs"
}

case_link() {
	start
	on "$host" 'ip link set eth1 down'
	await has 1 'falls back to sockets' /tmp/err
	finish
	has 2 'socket_bytes=[1-9].*verbs_bytes=[1-9]' /tmp/err || fail "not first verbs and then sockets"
	! grep -q recover /tmp/err || fail "the link was taken for a node"
	on "$host" 'ip link set eth1 up'
}

await_rounds() { await has $(($(grep -c '# round' /tmp/out) + $1)) '# round' /tmp/out; }
received_kb() { echo $(($(on "$1" 'cat /sys/class/net/eth1/statistics/rx_bytes') / 1024)); }

# The site's libfabric, with its provider verbs. Its queues take more locked memory than 8 MB.
case_ofi() {
	user 'lam halt --purge'
	for h in h1 h2 h3; do on $h 'for p in $(pidof nc); do /usr/bin/prlimit --pid $p --memlock=unlimited; done'; done
	ulimit -l unlimited
	user "lam boot -H h1,h2,h3 --spares 1 $reach" || fail "no cluster"
	id=0 want=$(printf '3 ranks run\nevery byte was right')
	settings="FI_UNIVERSE_SIZE=8 FI_OFI_RXM_MSG_RX_SIZE=64" # the default queues are too long for Soft-RoCE
	start ofi received 128
	survivors=$(pidof received)
	for loss in 1 2; do
		for _ in $(seq $((4 - loss))); do
			checkpoint
			await_rounds 2
		done
		lost=$host host=h$((5 - ${host#h}))
		echo "power off $lost"
		await has "$loss" 'rolling back' /tmp/err
		echo "power on $lost"
		await has "$loss" recovered /tmp/err
		await_rounds 7
		echo "loss $loss: the port of $host has received $(received "$host") messages, and its link $(received_kb "$host") KB"
		[ "$(received_kb "$host")" -ge $((6 * 2 * 128)) ] || fail "the adapter of $host has not carried the data"
		for pid in $survivors; do kill -0 "$pid" || fail "rank $pid was not rolled back in place"; done
		await on "$lost" 'for p in $(pidof nc); do /usr/bin/prlimit --pid $p --memlock=unlimited; done'
		await user "lam grow --spare $reach $lost >/dev/null 2>&1"
	done
	user "lam drain $host" || fail "no move"
	await_rounds 7
	checkpoint
	await_rounds 1
	finish
	for h in h1 h2 h3; do
		! on $h dmesg | grep 'changed security contexts' || fail "the threads of a restarted rank on $h have different credentials"
	done
	has 3 'socket_bytes=0 .*ofi_bytes=[1-9]' /tmp/err || fail "not all messages went over the site's libfabric"
}

user "lam boot -H h1,h2,h3 --spares 1 $reach" || exit
for name in $cases; do
	echo "== $name"
	"case_$name"
done
user 'lam halt --purge'
