# A script for nfs.sh: what the journal costs an ordinary user on NFS without delegations.
# It prints the requests for an operation, and the time of eight writers on a slow server,
# plainly and under lam batch. docs/benchmarks.md explains the columns.
# guests: 9 1
# shellcheck shell=dash disable=SC2154
cases=${cases:-create,append,remove,overwrite,slow} # NFS_CASES
count=${rounds:-50}                                 # NFS_ROUNDS: operations in a run
latency=50ms
first='echo >first' # what the journal sets up at a job's first change is no cost of an operation

on() { echo "$2; exit" | nc "$1" 8002 2>/dev/null; }
as_user() { su user -c "cd /mnt/work && $1" </dev/null; }

# counters MARK prints "MARK REQUEST COUNT" for all kinds of requests, and the time as one of them.
cat >/bin/counters <<'END'
#!/bin/sh
exec awk -v mark="$1" 'FILENAME ~ /uptime/ { print mark, "seconds", $1 }
	$1 ~ /^[A-Z_]+:$/ && NF > 8 { sub(/:/, "", $1); print mark, $1, $2 }' /proc/self/mountstats /proc/uptime
END
chmod +x /bin/counters

# measure WAY PREPARATION WORK [FIRST]: in a new directory. The counters before and after the job, and
# inside it around WORK, go to /tmp/counters. The job does FIRST before that. Checkpoints stay off the server.
measure() {
	run=$((run + 1))
	launcher=
	[ "$1" = plain ] || launcher="lam batch --lam-quiet --lam-dir /tmp/lam-batch"
	as_user "mkdir -p $run/job && cd $run/job && $2 && counters before &&
		$launcher sh -ec '${4:-true}; counters begin; $3; counters end' && counters after" >/tmp/counters || exit 1
}

# between FROM TO prints "COUNT REQUEST" for what grew from one mark to another, most first.
between() {
	awk -v from="$1" -v to="$2" '$1 == from { was[$2] = $3 } $1 == to && $3 > was[$2] { print $3 - was[$2], $2 }' /tmp/counters | sort -rn
}
requests() { between "$@" | awk '$2 != "seconds" { n += $1 } END { print n + 0 }'; }
seconds() { between "$@" | awk '$2 == "seconds" { s = $1 } END { print s + 0 }'; }

# operation NAME PREPARATION
operation() {
	for way in plain lam; do
		measure $way "$2" "fileops $1 $count" "$first"
		whole=$(($(requests before after) - $(cat /tmp/idle-$way)))
		between begin end | awk -v name="$1" -v way=$way -v count="$count" -v whole="$whole" '
			$2 != "seconds" { n += $1; kinds = kinds sprintf(" %s %.2f", $2, $1 / count) }
			END { printf "%-10s %-6s %8.2f %9.2f %s\n", name, way, n / count, whole / count, kinds }'
	done
}

case_create() { operation create true; }
case_append() { operation append 'echo old >log'; }
case_remove() { operation remove "fileops create $count"; }

# The file has 1 GiB, too much to be copied whole. Only the part that is overwritten holds data.
case_overwrite() { operation overwrite "dd if=/dev/urandom of=large bs=64k count=$count status=none && truncate -s 1G large"; }

case_slow() {
	on h9 "modprobe sch_netem && /bin/tc qdisc add dev eth0 root netem delay $latency && echo slow" | grep -qx slow ||
		{ echo "the server cannot delay its answers: its kernel needs sch_netem"; exit 1; }
	for way in plain lam; do
		# shellcheck disable=SC2016 # for the job's shell
		measure $way true 'all=; for w in a b c d e f g h; do fileops create 2 $w & all="$all $!"; done; for w in $all; do wait $w; done'
		took=$(seconds begin end)
		[ $way != plain ] || plain=$took
		printf '8 writers, 16 files, %s: %-5s %6.2f s, %5.2f times plain, %4d requests; whole job %6.2f s\n' \
			$latency $way "$took" "$(awk "BEGIN { print $took / $plain }")" "$(requests begin end)" "$(seconds before after)"
	done
	on h9 '/bin/tc qdisc del dev eth0 root'
}

until on h9 'sysctl -qw fs.leases-enable=0; echo Y >/proc/fs/nfsd/v4_end_grace'; do sleep 1; done
as_user 'touch up && rm up' || exit 1
for way in plain lam; do
	measure $way true true "$first"
	requests before after >/tmp/idle-$way
done
echo "Linux $(uname -r), $nfs, $count operations a run; a job that writes one file makes $(cat /tmp/idle-lam) requests"
echo "OPERATION  WAY    REQUESTS WHOLE JOB  BY KIND"
for name in $(echo "$cases" | tr , ' '); do "case_$name" || exit 1; done
