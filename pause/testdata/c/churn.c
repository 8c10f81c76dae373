// Changes its memory in every way that write tracking has to notice. At each SIGUSR1 it reads a seed and
// a word from the file $GATE, and does one operation for each letter. A table says what each page holds.
#define _GNU_SOURCE
#include <fcntl.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <unistd.h>

// A program that imports mremap would not be tracked by a userfaultfd.
#define mremap(...) ((void *)syscall(SYS_mremap, __VA_ARGS__))

enum { PAGE = 4096, PAGES = 1024, SIZE = PAGES * PAGE, RW = PROT_READ | PROT_WRITE };
enum { ANON = 3, MAPPED = 3, SLOTS = 4 }; // slots 0 to 2 are anonymous, and change places
enum { LAZY = -1, HEAP = 64 };

#define need(ok) ((ok) ? 0 : (dprintf(1, "line %d: %m\n", __LINE__), _exit(1), 0))
#define slot(s) ((char *)0x200000000000 + (s) * 2L * SIZE)
#define word(s, p) (*(volatile int *)(slot(s) + (p) * PAGE))

static int (*tag)[PAGES], file, heap_tag[HEAP], heap_pages;
static char *heap;

static void fill(int s, int p, int n) {
	for (; n--; p++) word(s, p) = tag[s][p] = rand() | 1;
}

static void map(int s) {
	need(mmap(slot(s), SIZE, RW, MAP_PRIVATE | MAP_FIXED | (s == MAPPED ? 0 : MAP_ANONYMOUS), s == MAPPED ? file : -1, 0) == slot(s));
	madvise(slot(s), SIZE, s == 2 ? MADV_HUGEPAGE : MADV_NOHUGEPAGE);
	fill(s, 0, PAGES);
}

static void move(int from, int to) {
	need(mremap(slot(from), SIZE, SIZE, MREMAP_MAYMOVE | MREMAP_FIXED, slot(to)) == slot(to));
	memcpy(tag[to], tag[from], sizeof *tag);
}

static void resize_heap(int n) {
	need(!brk(heap + n * PAGE));
	for (; heap_pages < n; heap_pages++)
		if ((heap_tag[heap_pages] = rand() % 2 * rand())) *(int *)(heap + heap_pages * PAGE) = heap_tag[heap_pages];
	heap_pages = n;
}

static void check(void) {
	for (int s = 0; s < SLOTS; s++)
		for (int p = 0; p < PAGES; p++) need(tag[s][p] == LAZY || word(s, p) == tag[s][p]);
	for (int p = 0; p < heap_pages; p++) need(*(int *)(heap + p * PAGE) == heap_tag[p]);
}

static void operate(char op) {
	int s = rand() % SLOTS, a = rand() % ANON, b = (a + 1 + rand() % 2) % ANON;
	int n = rand() % 4 ? 1 + rand() % 8 : 512, p = rand() % (PAGES / n) * n, child;
	char *at = slot(s) + p * PAGE;
	switch (op) {
	case 'w': fill(s, p, n); break;
	case 'd': // drop
	case 'z': // drop and read: the zero page, or that of the file
		need(!madvise(at, n * PAGE, MADV_DONTNEED));
		for (; n--; p++) tag[s][p] = op == 'z' ? word(s, p) : 0;
		break;
	case 'l':
		need(!madvise(slot(a) + p * PAGE, n * PAGE, MADV_FREE));
		while (n--) tag[a][p++] = LAZY;
		break;
	case 'o': // discards lazily freed pages, and swaps the others out where there is swap
		for (s = 0; s < ANON; s++) need(!madvise(slot(s), SIZE, MADV_PAGEOUT));
		break;
	case 'n': map(s); break;
	case 'm': move(a, b), map(a); break;
	case 'x': move(a, SLOTS), move(b, a), move(SLOTS, b); break;
	case 'p':
		need(!mprotect(slot(s), SIZE, PROT_NONE) && !mprotect(slot(s), SIZE, RW));
		fill(s, p, n);
		break;
	case 'f':
		need((child = fork()) >= 0);
		if (!child) pause();
		fill(s, p, n);
		need(!kill(child, SIGKILL) && wait(NULL) == child);
		break;
	case 'h': madvise(slot(a), SIZE, 25); break; // MADV_COLLAPSE, Linux 6.1
	case 'b': resize_heap(rand() % HEAP), resize_heap(rand() % HEAP); break;
	case 'c': check(); break;
	}
}

int main(int argc, char **argv) {
	sigset_t usr1 = { { 1 << (SIGUSR1 - 1) } };
	int sig, fd;
	sigprocmask(SIG_BLOCK, &usr1, NULL);
	need(argc == 2 && (file = open(argv[1], O_RDONLY)) >= 0);
	need((tag = mmap(slot(-1), (SLOTS + 1) * sizeof *tag, RW, MAP_PRIVATE | MAP_FIXED | MAP_ANONYMOUS, -1, 0)) != MAP_FAILED);
	heap = (char *)(((long)sbrk(2 * PAGE) + 2 * PAGE) & -PAGE);
	for (int s = 0; s < SLOTS; s++) map(s);
	for (;;) {
		char order[64] = "", *op;
		need(write(1, "ready\n", 6) == 6 && !sigwait(&usr1, &sig));
		need((fd = open(getenv("GATE"), O_RDONLY)) >= 0 && read(fd, order, sizeof order - 1) > 0 && !close(fd));
		for (srand(strtol(order, &op, 10)); *op; op++) operate(*op);
	}
}
