# Open files of $TMPDIR, and files that pass through it, lose their names.
t=$TMPDIR/$rank; mkdir -p $t/d $t/e $rank; cd $rank
for f in $t/{a,b,c,d/a} moved; do seq 99 >$f; exec {fd}<>$f; all+=($fd); done
step() { for fd in ${all[@]}; do read -u $fd line; echo "$line" >>log; echo $1 >&$fd; done; gate $1; }
step 1
ln $t/c $t/e; mv moved $t; rm -r $t/{a,c,d,moved}; sed -i 1d $t/b
for i in 2 3 4 5 6; do step $i; done
for fd in ${all[@]}; do cksum </dev/fd/$fd; done >>log
cat $t/b $t/e/c >>log
