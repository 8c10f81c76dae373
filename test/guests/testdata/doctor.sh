# lam doctor gives four good verdicts. The guest has no MPI, so it tests a shell script.
lam doctor --wait 5m >/tmp/report || [ $? = 1 ]
cat /tmp/report
for verdict in "one node" "several nodes" files incremental; do
	grep -E "^$verdict +OK" /tmp/report
done
