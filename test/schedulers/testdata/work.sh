# The body of the jobs. It waits for the test at two gates, and any line that runs twice shows in its results.
gate() {
	until [ -e "$GATES/open$1" ]; do
		echo "$1" >>"$GATES/at$1"
		sleep 0.2
	done
}
echo "begin with $GREETING"
scratch=$(mktemp -d)
trap 'echo cleaning up; rm -r "$scratch"' EXIT
mkdir done && echo first >done/first && ln done/first done/hard && ln -s first done/soft
touch -d 2020-02-02 done/first
top=$PWD
exec 3>open.log
for i in 1 2; do
	echo "step $i" | tee -a "$scratch/steps" "$top/closed.log"
	echo "warning $i" >&2
	echo "before $i" >&3
	gate $i
	echo "after $i" >&3
done
cat "$scratch/steps" done/soft open.log closed.log
stat -c '%h %Y' done/hard
rm -r done
exit 3
