// rewrite MB HOT_MB MORE_MB: once the file "begin" exists, fills MB megabytes and keeps changing and checking every page
// of the first HOT_MB, until "end" exists. It takes MORE_MB as soon as "grow" exists.
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <unistd.h>

static char *volatile more;

static void say(const char *word) { puts(word), fflush(stdout); }

int main(int argc, char **argv) {
	if (argc != 4) return 1;
	size_t words = (size_t)atol(argv[1]) << 17, hot = (size_t)atol(argv[2]) << 17, grow = (size_t)atol(argv[3]) << 20, round = 0;
	while (access("begin", F_OK)) usleep(1000);
	volatile size_t *mem = mmap(NULL, words * 8, PROT_READ | PROT_WRITE, MAP_ANONYMOUS | MAP_PRIVATE, -1, 0);
	madvise((void *)mem, words * 8, MADV_NOHUGEPAGE);
	for (size_t i = 0; i < words; i++) mem[i] = i;
	for (say("full"); access("end", F_OK); round++, usleep(10000)) {
		for (size_t i = 0; i < hot; i += 512)
			if (mem[i]++ != i + round) return 2;
		if (!more && !access("grow", F_OK)) memset(more = malloc(grow), 1, grow), say("grown");
	}
	for (size_t i = 0; i < words; i++)
		if (mem[i] != i + (i < hot && i % 512 == 0 ? round : 0)) return 3;
	return say("equal"), 0;
}
