# A program that loses its executable, library and mapped files, below a script that is replaced.
mkdir -p $rank/sub; cd $rank
cat >p.c <<'END'
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <unistd.h>
int value(void);
int main(int argc, char **argv) {
	char *maps[32], line[9];
	for (int i = 1; i < argc; i++) { /* a name: Shared, Private or Read-only; Open or Closed */
		int fd = open(argv[i], argv[i][0] == 'r' ? O_RDONLY : O_RDWR);
		maps[i] = mmap(0, 8192, PROT_READ | (argv[i][0] == 'r' ? 0 : PROT_WRITE), argv[i][0] == 'p' ? MAP_PRIVATE : MAP_SHARED, fd, 0);
		if (argv[i][1] == 'c') close(fd);
	}
	while (fgets(line, sizeof line, stdin)) {
		for (int i = 1; i < argc; i++) printf("%d,%d ", argv[i][0] == 'r' ? maps[i][0] : ++maps[i][0], maps[i][5000]);
		printf("%d\n", value());
		fflush(stdout);
	}
}
END
echo 'int value(void) { return 7; }' >v.c
gcc -shared -fPIC -o libv.so v.c && gcc -o p p.c -L. -lv || exit
cat >inner.sh <<'END'
names=$(echo {s,p,r}{o,c}-{removed,linked,far}); for f in $names; do seq 2000 >$f; done
coproc { LD_LIBRARY_PATH=. exec ./p $names; }
step() { echo >&${COPROC[1]}; read -u ${COPROC[0]} line || exit; echo $line >>log; gate $1; }
step 1
for f in *-linked; do ln $f $f.2; done; ln *-far sub; rm $names
for f in p libv.so inner.sh; do echo new >new; mv new $f; done
step 2; step 3; step 4
step 5; step 6
END
export -f gate; rank=$rank bash inner.sh
