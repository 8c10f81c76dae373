#!/bin/sh
# The site's remote shell for MPI launchers: it starts a shell command through the batch system.
host=$1
shift
command=$(mktemp -p "$HOME")
{ export -p && echo "cd '$PWD'; rm '$command'; $*"; } | grep -Ev '^export (TMP|TMPDIR|PBS_[A-Z]*NUM)=' >"$command"
exec start-on "$host" /bin/sh "$command"
