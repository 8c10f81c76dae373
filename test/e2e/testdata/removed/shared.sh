# All ranks have one file open, and go on talking through it after its removal.
exec 290>>common 291<common
step() {
	echo $1 >&290
	for ((n = ${PMI_SIZE:-1}; n; n--)); do until read -u 291 line; do read -t 0.05 -u 299; done; echo $line; done >>log$rank
	gate $1
}
step 1
[ $rank != 0 ] || rm common
for i in 2 3 4 5 6; do step $i; done
truncate -s +0 /dev/fd/290; echo $? >>log$rank
