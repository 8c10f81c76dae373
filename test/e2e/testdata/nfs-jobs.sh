# The test of nfs.sh, on h1. Jobs of two ranks change files on the server while hosts lose
# their power, and have to end with the output and the files of an undisturbed run.
# shellcheck shell=dash disable=SC2154
cases=${cases:-stale,doctor,losses,outside,lock,flock,server_away,quota,root} # NFS_CASES
rounds=${rounds:-2}                                                           # NFS_ROUNDS
steps=12
options="--ckpt-interval 4s"
failed=0
owner=user # who boots

on() { echo "$2; exit" | nc "$1" 8002 2>/dev/null; }
await_host() { until on "$1" true; do sleep 1; done; }
as() { su "$1" -c "cd /mnt/work 2>/dev/null; $2"; } # root may not
wrong() { echo "WRONG: $*"; failed=1; }

# listing DIR: names, modes, links and contents, as the server has them.
listing() { on h9 "cd /mnt/work/$1 && find . | sort | xargs stat -c '%n %A %h %u' && find . -type f | sort | xargs md5sum"; }

boot() { as $owner "lam boot -H h1,h2,h3 --spares 1 --launcher launch" >/tmp/boot 2>&1 || { cat /tmp/boot; exit 1; }; }

# start DIR [ARG]: a job in the background; finish waits for it.
start() {
	as user "mkdir $1 && cd $1 && mpirun -n 2 -ppn 1 $options writers $steps 600000 $2" >/tmp/out 2>/tmp/err &
	job=$!
}

# await_epoch: until the job is protected, and up to 6 s more.
await_epoch() {
	until as user 'lam jobs' | grep -q ' YES '; do
		kill -0 $job 2>/dev/null || return
		sleep 1
	done
	usleep $((RANDOM * 180))
}

finish() {
	wait $job || wrong "$1: exit status $?"
	sed "s/^/$1: /" /tmp/err
	[ "$1" != calm ] || { cp /tmp/out /tmp/want; listing calm >/tmp/files; }
	diff /tmp/want /tmp/out || wrong "$1: output"
	listing "$1" | diff /tmp/files - || wrong "$1: files"
	for _ in $(seq 30); do
		left=$(on h9 "find /mnt/work -name '.lampause-*' -maxdepth 2")
		[ -n "$left" ] || return 0
		sleep 1
	done
	wrong "$1: left $left"
}

# lose DIR [ARG]: a job whose second rank loses its power.
lose() {
	start "$@"
	await_epoch
	power_off
	finish "$1"
	rejoin "$1"
}

power_off() {
	host=$(as user 'lam nodes' | awk '/^h[23] / && $6 != "-" { print $1 }')
	echo "power off ${host#h}"
}

# rejoin CASE: after the job, the host that lost its power becomes the spare.
rejoin() {
	grep -q "after the loss of $host" /tmp/err || wrong "$1: no recovery"
	echo "power on ${host#h}"
	await_host "$host"
	as $owner "lam grow --launcher launch $host" >/tmp/boot 2>&1 || { cat /tmp/boot; exit 1; }
}

# The server mounts itself, so that a test can change files behind the back of a client: one with the
# usual cache, and one that has forgotten the attributes of files, but not their names.
case_stale() {
	for cache in acregmin=3 acregmax=0; do
		on h9 "modprobe nfsv4; mkdir -p /nfs; mount -t nfs4 -o $nfs,$cache,addr=10.9.0.9,clientaddr=10.9.0.9 10.9.0.9:/ /nfs
			su user -c 'LAM_TEST_NFS=/nfs/work:/mnt/work journal.test -test.run Stale' 2>&1; umount /nfs" | tee /tmp/err
		grep -qx PASS /tmp/err || wrong "stale names with $cache"
	done
}

case_doctor() { as user 'lam doctor --files . -H h1,h2,h3 --launcher launch' || wrong doctor; }

case_losses() { for round in $(seq "$rounds"); do lose "$owner$round"; done; }

# Outside of its directory each rank consumes a file, makes a directory and points a link to it. The host that
# survives has cached those names. The job starts again, and has to find them as they were.
case_outside() {
	as user 'cat >consume' <<'END'
cd "../elsewhere/$PMI_RANK"
[ "$(cat input) $(readlink latest)" = "in old" ]
[ ! -e new ]
rm input
mkdir new
touch new/done
ln -sfn new latest
[ ! -e input ]
echo consumed
until ls .. | grep -q gate; do sleep 1; done
END
	as user 'for r in 0 1; do mkdir -p outside elsewhere/$r && echo in >elsewhere/$r/input && ln -s old elsewhere/$r/latest; done'
	as user 'cd outside && mpirun -n 2 -ppn 1 --ckpt-interval 1h sh -e ../consume' >/tmp/out 2>/tmp/err &
	job=$!
	until [ "$(grep -c consumed /tmp/out)" = 2 ] || ! kill -0 $job 2>/dev/null; do sleep 1; done
	power_off
	until grep -q recovered /tmp/err || ! kill -0 $job 2>/dev/null; do sleep 1; done
	as user 'touch elsewhere/gate'
	wait $job || wrong "outside: exit status $?"
	sed 's/^/outside: /' /tmp/err
	rejoin outside
}

# The server keeps the lock of a dead host for a while.
case_lock() { lose lock lock; }
case_flock() { lose flock flock; }

# The server stands still for longer than any request of the cluster may take.
case_server_away() {
	start away
	await_epoch
	echo "power hold 9"
	sleep 70
	echo "power release 9"
	finish away
	! grep -q recover /tmp/err || wrong "away: a false alarm"
}

# The quota is enough for a program that replaces a file of 3 MiB again and again, but not for its
# journals: as two ranks, and as one program on the server's own disk.
case_quota() {
	as user 'cat >replace' <<'END'
epochs=0
while [ $epochs -lt 3 ]; do # what is given up after one is named at the next
	dd if=/dev/zero of="new$PMI_RANK" bs=1M count=3 conv=fsync status=none && mv "new$PMI_RANK" "state$PMI_RANK" || exit 1
	sleep 2
	now=$(find .. -maxdepth 2 -name 'epoch-*' | sort | tail -n 1)
	[ "$now" = "$seen" ] || epochs=$((epochs + 1))
	seen=$now
done
END
	within_quota 14 h1 "mpirun -n 2 -ppn 1 $options sh ../replace"
	within_quota 8 h9 'lam batch --lam-dir /tmp/lam-batch --lam-interval 4s sh ../replace'
}

# within_quota MIB HOST COMMAND
within_quota() {
	used=$(on h9 'du -sk /mnt/work' | cut -f1)
	on h9 "setquota -u user 0 $((used + $1 * 1024)) 0 0 /mnt"
	on "$2" "su user -c 'mkdir /mnt/work/quota-$2 && cd /mnt/work/quota-$2 && $3; echo status \$?' </dev/null >/tmp/quota 2>&1; cat /tmp/quota" | tee /tmp/err
	grep -qx 'status 0' /tmp/err || wrong "quota on $2: the program failed"
	grep -q 'the quota was nearly used up' /tmp/err || wrong "quota on $2: not named"
	on h9 'setquota -u user 0 0 0 0 /mnt'
}

# The daemons are root's, who is nobody to the server.
case_root() {
	as $owner 'lam halt --purge'
	owner=root
	boot
	case_losses
}

for host in h9 h2 h3; do await_host $host; done
as user 'chmod 700 . && touch up && rm up' # waits for the end of the server's time of grace
echo "== calm, at $(cut -d. -f1 /proc/uptime) s"
boot
(options="--ckpt-interval off --files truncate"; start calm; wait $job) &
job=$!
finish calm
for name in $(echo "$cases" | tr , ' '); do
	[ $failed = 0 ] || break
	echo "== $name, at $(cut -d. -f1 /proc/uptime) s"
	"case_$name"
done
if [ $failed != 0 ]; then
	as user 'lam events' | tail -n 60
	for host in h1 h2 h3; do on $host 'find /tmp /run /var -name pod.log | xargs -r tail -n 20'; done
fi
as $owner 'lam halt --purge'
exit $failed
