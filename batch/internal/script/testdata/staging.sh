#!/bin/bash -e
# Stages files to its last node, and needs them in the next run.
node=$(scontrol show hostnames | tail -1)
to=/tmp/stage.$SLURM_JOB_ID
seq 100000 >in
ssh $node -o BatchMode=yes -- mkdir $to
scp in $node:$to/scp
scp -O in $node:$to/old-scp
rsync in $node:$to/rsync
sftp -b - $node <<<"put in $to/sftp" >/dev/null
env -i /usr/bin/ssh $node "cat >$to/path" <in
pdsh -R ssh -w $node cp $PWD/in $to/pdsh
HOME=$PWD parallel -S 1/$node cp $PWD/in $to/{} ::: parallel
ssh $node <<<"cp $PWD/in $to/input"
scp in $node:$PWD/shared
ssh -f $node "until [ -e $PWD.go ]; do sleep 0.2; done; touch $PWD/late"
echo before
until [ -e late ]; do sleep 0.2; done
scp -r $node:$to back
for file in back/* shared; do cmp in $file; done
echo $(ls back)
MINE=1 ssh $node "rm -r $to; exit \${MINE:-3}" || echo $?
/usr/bin/ssh -F none -TG other.invalid | grep '^hostname '
