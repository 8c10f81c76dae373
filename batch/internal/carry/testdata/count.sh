#!/bin/bash
# count.sh N SECONDS: N steps of so many seconds, each with a process of its own and
# a sum that depends on all steps before. Ends with 3. It sleeps no more once the file $HURRY exists.
sum=0
for ((i = 1; i <= $1; i++)); do
	sum=$(((sum * 31 + i) % 1000003))
	[[ $2 = 0 || -e $HURRY ]] || sleep "$2"
	echo "step $i $sum"
done
exit 3
