# With each MPI, a job passes --preflight, loses a node, and ends with the output and files of the plain launcher.
top=$PWD
await() { until grep -qs "^round $1" "$top/out"; do kill -0 $! && sleep 0.2 || { cat "$top/err" && exit 1; }; done; }
for mpi in mpich openmpi; do
	mkdir -p "$top/$mpi/plain" "$top/$mpi/lam"
	cd "$top/$mpi/plain"
	touch "$top/gate3" "$top/gate6"
	OMPI_MCA_rmaps_base_oversubscribe=1 mpirun.$mpi -n 4 rounds.$mpi "$top/gate" >"$top/want" 2>"$top/want-err"
	rm -f "$top/gate3" "$top/gate6" "$top/out"

	cd ../lam
	lam boot --local 2 --spares 1
	mpirun --preflight -n 4 -H n1:2,n2:2 rounds.$mpi "$top/gate" >"$top/out" 2>"$top/err" &
	await 3
	lam checkpoint 1
	touch "$top/gate3"
	await 6
	lam fail n2
	touch "$top/gate6"
	status=0
	wait $! || status=$?
	cat "$top/err"
	[ $status = 0 ]
	if grep -q "not rebuilt" "$top/err"; then exit 1; fi
	grep -v '^mpirun: ' "$top/err" | diff "$top/want-err" -
	diff "$top/want" "$top/out"
	diff -r ../plain .
	lam halt --purge
done
