# Checkpoint, rollback in place and restart leave the output of an undisturbed run.
mix want 3000 >/dev/null
sh -c 'lam proc run --pid-file pid mix out 3000; echo $? >ended' >/dev/null &
until [ -s out ]; do usleep 10000; done
pid=$(cat pid)
lam proc check --pid $pid
lam proc checkpoint --pid $pid --out ckpt
usleep 200000
lam proc rollback --pid $pid ckpt
lam proc checkpoint --pid $pid --out ckpt --kill
until [ -e ended ]; do usleep 10000; done
[ "$(cat ended)" = 137 ] # it did not end by itself before
lam proc restart ckpt >/dev/null
cmp want out
echo "the output is that of an undisturbed run"
