# lam doctor gives four good verdicts. The guest has no MPI, so other checks fail.
lam doctor --wait 5m >/tmp/report || [ $? = 1 ]
cat /tmp/report
for verdict in "one node" "several nodes" files incremental; do
	grep -E "^$verdict +OK" /tmp/report
done
