#!/bin/bash
# resumed.sh STOP LAM CHECKPOINTS COMMAND...: runs a command in a batch job that has a scratch file. If STOP is true, the job
# is first stopped and resumed, which recreates that file.
set -eu
stop=$1 gate=$3.gate
# shellcheck disable=SC2016 # for the job's shell
job=("$2" batch --lam-dir "$3" sh -c ': >"$TMPDIR/file"; : >"$0.reached"; until [ -e "$0" ]; do sleep 0.05; done; exec "$@"' "$gate" "${@:4}")
if $stop; then
	"${job[@]}" &
	until [ -e "$gate.reached" ]; do
		sleep 0.05
		kill -0 $!
	done
	kill $!
	wait $! || [ $? = 75 ]
fi
: >"$gate"
exec "${job[@]}"
