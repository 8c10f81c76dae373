# What the kernels of RHEL 8 and 9 refuse or hide does not reach a job.
top=$PWD
await() { until grep -qs "$1" "$2"; do kill -0 $! && sleep 0.1 || { cat "$top/said" && exit 1; }; done; }
mkdir job && cd job

echo "chosen ids, io_setup, and a heap below the data"
for loader in "" /lib64/ld-linux-x86-64.so.2; do
	set -- $loader "$(command -v oddities)" "$top/gate"
	lam batch --preflight "$@" >"$top/out" 2>"$top/said" &
	await begin "$top/out"
	await preflight "$top/said"
	grep "taken and rebuilt" "$top/said" || { cat "$top/said" && exit 1; }
	kill -TERM $!
	wait $! || [ $? = 75 ]
	touch "$top/gate"
	lam batch --preflight "$@" >"$top/out" 2>"$top/said" || { cat "$top/said" && exit 1; }
	grep 'goes on from' "$top/said"
	[ "$(xargs <"$top/out")" = "begin end" ]
	rm "$top/gate" "$top/out" "$top/said"
done

echo "the doctor chooses ids as a job does"
lam doctor --quick | grep -E '^fixed process ids +OK'

echo "a rank has somaxconn, also in a container and on a spare, and can still mount a /proc"
lam boot --local 2 --spares 1
trap 'lam halt' EXIT
mpirun -n 2 -H n1:1,n2:1 unshare -Urm sh -ec 'unshare -pf --mount-proc true; exec </proc/sys/net/core/somaxconn; echo "rank$PMI_RANK"
	until [ -e "$0" ]; do sleep 0.2; done; read -r limit; [ "$limit" -ge 128 ]' "$top/gate" >"$top/out" 2>"$top/said" &
await rank0 "$top/out"
await rank1 "$top/out"
lam checkpoint 1
lam fail n2
touch "$top/gate"
wait $! || { cat "$top/said" && exit 1; }
