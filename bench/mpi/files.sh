#!/bin/bash
# files.sh STAGE WORKLOAD COUNT INPUT: the workloads of the parts "files" and "resumed", which have their counts.
#
#   input   once, in the directory INPUT: what all runs read
#   before  in the directory of a run: the files that are older than the job
#   work    there: what is timed
#   copy    there: one copy of the old file, which the reference may take in addition
#
# scribe is beside this script.
set -eu -o pipefail
export LC_ALL=C
count=$3 input=$4 scribe=${0%/*}/scribe

# package: an archive of 16 modules of C, with a configure script.
package() {
	mkdir package
	cd package
	for module in {1..16}; do
		printf '#include <math.h>\n#include <stdio.h>\n' >"part$module.c"
		for order in {1..8}; do
			cat <<-END
				void moment_${module}_$order(FILE *out, const double *x, long n) {
					double total = 0;
					for (long i = 0; i < n; i++) total += cos($order * x[i]);
					fprintf(out, "%f", total / n);
				}
			END
		done >>"part$module.c"
	done
	echo 'int main(void) {}' >moments.c
	printf '%s\n' 'CC = @CC@' 'CFLAGS = -O2' 'LDLIBS = -lm' "moments: moments.o $(echo part{1..16}.o)" >Makefile.in
	cat >configure.ac <<-END
		AC_INIT([moments], [1.0])
		AC_PROG_CC
		AC_CHECK_HEADERS([errno.h limits.h signal.h])
		AC_CHECK_FUNCS([fsync getline memmove strtol])
		AC_CONFIG_FILES([Makefile])
		AC_OUTPUT
	END
	autoconf
	tar -cf ../package.tar --exclude autom4te.cache .
}

# tree: COUNT directories of 40 files.
tree() {
	mkdir tree
	for ((i = 0; i < count; i++)); do "$scribe" "tree/$i" 40 8000; done
}

# records: a program that writes all records of a direct-access file in a scattered order, once in
# each sweep. The stride is a prime, so it reaches all of them unless it divides their number.
records() {
	gfortran -O1 -ffree-form -x f95 -o records - <<-END
		integer(8) :: records, bytes, first, last, sweep, k
		integer(8), allocatable :: record(:)
		read (*, *) records, bytes, first, last
		allocate (record(bytes / 8))
		open (newunit=iunit, file='matrix', access='direct', recl=bytes)
		do sweep = first, last
		  do k = 1, records
		    record = sweep * records + k
		    write (iunit, rec=modulo(k * 10007, records) + 1) record
		  end do
		end do
		close (iunit)
		end
	END
}

case "$1 $2" in
"input build") package ;;
"work build")
	for ((i = 0; i < count; i++)); do
		mkdir "$i"
		(cd "$i"; tar -xf "$input/package.tar"; ./configure -q; make -s; ./moments)
	done
	;;
"work pipelines")
	for ((i = 0; i < count; i++)); do
		mkdir "case$i"
		seq "$i" $((i + 1999)) | sed 's/$/.5/' >"case$i/values"
		awk '{ total += $1 } END { print total / NR }' "case$i/values" >>means
	done
	;;
"input records" | "input rewrite") records ;;
"work records") "$input/records" <<<"$count 512 1 2" ;;
"work sqlite")
	python3 -B - "$count" <<-END
		import sqlite3, sys
		db = sqlite3.connect("samples.db", isolation_level=None)  # each statement is a transaction
		db.executescript("PRAGMA synchronous = OFF; CREATE TABLE samples (id INTEGER PRIMARY KEY, label TEXT)")
		db.executemany("INSERT INTO samples (label) VALUES (?)", ([f"{n:0200}"] for n in range(int(sys.argv[1]))))
	END
	;;
"work numpy") for ((i = 0; i < count; i++)); do python3 -c 'import numpy'; done ;;
"work stats") perl -e 'stat $ARGV[0] or die for 1 .. $ARGV[1]' "$TMPDIR/file" "$count" ;;
"work appends") for ((i = 0; i < count; i++)); do echo "iteration $i" >>progress; done ;;
"work creates")
	writers=()
	for rank in {1..16}; do
		"$scribe" "rank$rank" "$count" 4096 &
		writers+=($!)
	done
	for pid in "${writers[@]}"; do wait "$pid"; done
	;;
"input untar") tree; tar -cf tree.tar tree ;;
"work untar") tar -xf "$input/tree.tar" ;;
"before remove") tree ;;
"work remove") rm -r tree ;;
"before rewrite") "$input/records" <<<"$count 65536 1 1" ;;
"work rewrite") "$input/records" <<<"$count 65536 2 2" ;;
"copy rewrite") cp --reflink=never --sparse=never matrix ../copy ;;
esac

for mark in ../checkpoints/*/*/*/COMMITTED; do
	[ ! -e "$mark" ] || { epoch=${mark%/*}; echo "# epoch ${epoch##*/}"; }
done
