#!/bin/sh
# What shell scripts do to files, all side by side in DIR: habits.sh DIR STEPS PAUSE.
# What is there at the end depends on STEPS alone. Every habit reads what it wrote
# before: a file that did not go back with its script shows.
cd "$1" || exit 1
steps=$2 pause=$3
fail() { echo "$1: $2" >&2; exit 1; }

steps() { # CALL STEP for each step
	i=0
	while [ $i -lt "$steps" ]; do
		i=$((i + 1))
		"$@" $i || fail "$1" "step $i"
		sleep "$pause"
	done
}

append() { echo "step $1 of $steps" >>history; }

total() { # a running sum, in a file that is written anew
	[ "$1" = 1 ] || read -r sum <total
	echo $((${sum:-0} + $1)) >total
}

replace() { # the way to write a restart file
	{ [ "$1" = 1 ] || tail -n 3 restart; echo "state $1"; } >restart.tmp
	mv restart.tmp restart
}

rotate() { # three old logs, packed
	echo "line $1" >>rotated.log
	[ $(($1 % 5)) = 0 ] || return 0
	[ ! -e rotated.2.gz ] || mv rotated.2.gz rotated.3.gz
	[ ! -e rotated.1.gz ] || mv rotated.1.gz rotated.2.gz
	mv rotated.log rotated.1 && gzip -n rotated.1
}

inplace() { # records of 8 bytes, each a count of how often it was written
	[ -e records ] || printf %064d 0 >records
	at=$(($1 % 8))
	was=$(dd if=records bs=8 skip=$at count=1 2>/dev/null)
	printf %08d $((${was#"${was%%[!0]*}"} + 1)) | dd of=records bs=8 seek=$at conv=notrunc 2>/dev/null
}

scratch() { # a directory per step, of which the last stays
	mkdir "scratch.$1" "scratch.$1/deep" && echo "$1" >"scratch.$1/deep/file" || return 1
	[ "$1" = 1 ] || rm -r "scratch.$(($1 - 1))"
}

links() {
	echo "$1" >"run.$1" && ln "run.$1" "run.$1.kept" && ln -sfn "run.$1" latest || return 1
	[ "$1" -lt 4 ] || rm "run.$(($1 - 3))"
}

consume() { # inputs are taken away one by one; each is there once
	if [ "$1" = 1 ]; then
		mkdir todo done
		seq "$steps" | while read -r n; do echo "input $n" >"todo/$n"; done
	fi
	mv "todo/$1" "done/$1" && chmod 400 "done/$1" && touch -d "2020-01-01 00:00:$(($1 % 60))" "done/$1"
}

swap() { # two directories change places
	[ "$1" != 1 ] || { mkdir new old; echo new >new/is; echo old >old/is; }
	mv old third && mv new old && mv third new && echo "$1" >>new/steps
}

for habit in append total replace rotate inplace scratch links consume swap; do
	steps $habit &
	all="$all $!"
done
for p in $all; do
	wait "$p" || exit 1
done
echo "scripts: $steps steps"
