# What steps.c does, without MPI. It polls without sleep(1), as a rollback cannot bring an ended child back.
memory=0123456789abcdef
while [ ${#memory} -lt 4194304 ]; do memory=$memory$memory; done
for step in 1 2 3; do
	if [ "${PMI_RANK:-0}" = 0 ]; then
		count=0
		[ ! -e count ] || read -r count <count
		echo $((count + 1)) >count
		echo $step >>history
		if [ ${#memory} = 4194304 ]; then echo "step $step right"; else echo "step $step wrong"; fi
	fi
	until [ -e "$1/$step" ]; do :; done
done
