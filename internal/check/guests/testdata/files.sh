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
