# Files roll back, in place and at a restart, to checkpoints that are taken amid file operations.
top=$PWD
lines() { cat log 2>/dev/null | wc -l; }
advance() {
	goal=$(($(lines) + 5))
	until [ "$(lines)" -ge $goal ]; do
		kill -0 "$lam"
		sleep 0.01
	done
}
for way in "" quiet; do
	run=$top/run$way
	mkdir -p "$run/job" && cd "$run/job"
	lam proc run --pid-file "$run/pid" churn "$run/gate" $way >/dev/null &
	lam=$!
	until [ -s "$run/pid" ]; do advance; done
	pid=$(cat "$run/pid")
	for _ in 1 2 3; do
		advance
		lam proc checkpoint --pid "$pid" --out "$run/image"
		advance
		lam proc rollback --pid "$pid" "$run/image"
	done
	advance
	kill -KILL "$pid"
	wait $lam || [ $? = 137 ]
	rm "$run/pid"
	lam proc restart --pid-file "$run/pid" "$run/image" >/dev/null &
	lam=$!
	until [ -s "$run/pid" ]; do
		kill -0 $lam
		sleep 0.01
	done
	advance
	touch "$run/gate"
	wait $lam
	[ "$(echo *)" = "at$(lines) log state" ]
done

# A recreated file keeps its identity.
mkdir -p "$top/identity/job" && cd "$top/identity/job"
reach() { until [ -e "$1" ]; do kill -0 "$lam" && sleep 0.05 || exit 1; done; }
# shellcheck disable=SC2016 # for the job's shell
lam proc run --pid-file ../pid sh -ec ': >empty; was=$(stat -c %d:%i:%z empty); : >first; until [ -e ../a ]; do :; done
	now=$(stat -c %d:%i:%z empty); rm empty; : >second; until [ -e ../b ]; do :; done; [ "$now" = "$was" ]' &
lam=$!
reach first
lam proc checkpoint --pid "$(cat ../pid)" --out ../image
touch ../a
reach second
lam proc rollback --pid "$(cat ../pid)" ../image
touch ../b
wait $lam
