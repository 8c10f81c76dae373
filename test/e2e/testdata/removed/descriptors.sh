# Each way to lose a name, for each way to have a file open. Files lose it after gate 1 or 3.
far=$PWD/../far/$rank top=$PWD/$rank; mkdir -p $far $top; cd $top
ways=('rm f' 'rm -r $PWD' 'echo new >g; mv g f' 'sed -i 1d f' 'mv f g; gzip -n g' 'ln f g; rm f' 'ln f sub/g; rm f'
	'ln f $far/link$i$when$base; rm f' 'mv f .nfs00000000000a1b2c00000001')
each() { when=$1; for base in top far; do for i in ${!ways[@]}; do dir=${!base}/$when-$i; $2; done; done; }
open() {
	mkdir -p $dir/sub; seq 99 >$dir/f
	exec {r}<$dir/f {w}<>$dir/f {a}>>$dir/f {d}<$dir
	reads+=($r) writes+=($w $a)
}
lose() { (cd $dir; eval "${ways[i]}"); }
step() {
	for fd in ${writes[@]}; do echo "step $1" >&$fd; done
	for fd in ${reads[@]}; do read -u $fd line; echo "$line"; done
	read -u 290 line; echo "$line"; sed -i 1d $top/todo
	echo $1 >&291; read -u 291 line; echo "$line"
	echo $1 >&292; echo $1 >&293; echo $1 >&294; echo $1 >>/dev/fd/295
} >>$top/log
each early open; each late open
seq 9 >todo; mkfifo fifo; yes | head -c 20M >large; exec 290<todo 291<>fifo 292<>large; echo first >&291
cp large large2; exec 293<>large2; ln large2 $far; echo 1 >$far/first; ln $far/first $far/second; exec 294>>$far/first
echo 1 >reopened; ln reopened $far; exec 295<reopened
mkdir -p cwd/below; cd cwd/below
gate 1; each early lose; rm -r $top/{fifo,large,large2,reopened,cwd} $far/first; step 1
gate 2; step 2
gate 3; each late lose; step 3
gate 4; step 4
gate 5; step 5
gate 6; cd $top; rm {$top,$far}/*/.nfs*
for fd in ${reads[@]} 292; do cksum </dev/fd/$fd; done >>log
