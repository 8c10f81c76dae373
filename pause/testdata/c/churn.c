// Changes its memory in every way that write tracking has to notice. It reads lines of "0 WORD SEED", does one
// operation for each letter of the word, and says "ready". A model says what each byte holds.
#define _GNU_SOURCE
#include <fcntl.h>
#include <signal.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <sys/uio.h>
#include <sys/wait.h>
#include <unistd.h>

// A program that imports mremap would not be tracked by a userfaultfd.
#ifndef IMPORT_MREMAP
#define mremap(...) ((void *)syscall(SYS_mremap, __VA_ARGS__))
#endif

enum { PAGE = 4096, WORDS = PAGE / 8, PAGES = 1024, SIZE = PAGES * PAGE, RW = PROT_READ | PROT_WRITE };
enum { ANON = 3, MAPPED = 3, SLOTS = 4 }; // slots 0 to 2 are anonymous, and change places by way of slot SLOTS
enum { FEW = 64 };                        // pages of the heap and of shared memory

#define LAZY 0x80000000u // in a tag: the page may have become zero
#define need(ok) ((ok) ? 0 : (dprintf(1, "line %d: %m\n", __LINE__), _exit(1), 0))
#define page(s, p) ((char *)0x200000000000 + (s) * 2L * SIZE + (long)(p) * PAGE)

// The contents of a page follow from its tag. Those of 0 are zero.
static struct {
	uint32_t tag[SLOTS + 1][PAGES];
	uint32_t orders, heap_pages, heap[FEW], shared[FEW];
} *model;
static char *heap, *shared, *closed; // closed: a page that is not writable until the next operation
static int file, lossy;              // lossy: the result of mprotect_loses_writes

static uint64_t step(uint32_t tag) { return (tag & ~LAZY) * 0x9e3779b97f4a7c15; }

static uint32_t put(void *at, uint32_t tag) {
	uint64_t *w = at, by = step(tag), v = 0;
	for (int i = 0; i < WORDS; i++) w[i] = v += by;
	return tag;
}

static void expect(const void *at, uint32_t tag) {
	const uint64_t *w = at;
	uint64_t by = step(tag), v = 0;
	for (int i = 0; i < WORDS; i++) {
		uint64_t have = w[i];
		if (have == (v += by) || (!have && tag & LAZY)) continue;
		dprintf(1, "%p holds %lx, not %lx of tag %x\n", w + i, have, v, tag);
		_exit(1);
	}
}

static void check(void) {
	for (int s = 0; s < SLOTS; s++)
		for (int p = 0; p < PAGES; p++) expect(page(s, p), model->tag[s][p]);
	for (int p = 0; p < model->heap_pages; p++) expect(heap + p * PAGE, model->heap[p]);
	for (int p = 0; p < FEW; p++) expect(shared + p * PAGE, model->shared[p]);
}

static uint32_t of_file(int p) { return p + 1; }

static void fill(int s, int p, int n) {
	for (; n--; p++) model->tag[s][p] = put(page(s, p), rand() | 1);
}

static void dropped(int s, int p, int n) {
	for (; n--; p++) model->tag[s][p] = s == MAPPED ? of_file(p) : 0;
}

static void look(int s, int p, int n) {
	for (; n--; p++) expect(page(s, p), model->tag[s][p]);
}

static void map(int s, int p, int n) {
	int flags = MAP_PRIVATE | MAP_FIXED | (s == MAPPED ? 0 : MAP_ANONYMOUS);
	need(mmap(page(s, p), n * PAGE, RW, flags, s == MAPPED ? file : -1, s == MAPPED ? p * PAGE : 0) == page(s, p));
	madvise(page(s, p), n * PAGE, s == 2 ? MADV_HUGEPAGE : MADV_NOHUGEPAGE);
	dropped(s, p, n);
}

static void renew(int s) { map(s, 0, PAGES), fill(s, 0, PAGES); }

// slurp returns the text of a file; "" if there is none.
static char *slurp(const char *path) {
	static char text[1 << 17];
	int fd = open(path, O_RDONLY), size = 0;
	for (int n; (n = read(fd, text + size, sizeof text - 1 - size)) > 0;) size += n;
	close(fd);
	text[size] = 0;
	return text;
}

// move takes one mapping at a time, as mremap demands.
static void move(int from, int to, int p, int n) {
	char *at = page(from, p), *last = page(from, p + n);
	for (char *line = slurp("/proc/self/maps"); at < last; line = strchr(line, '\n') + 1) {
		char *end = (char *)strtoul(strchr(line, '-') + 1, NULL, 16), *there = at + (page(to, 0) - page(from, 0));
		if (end <= at) continue;
		if (end > last) end = last;
		need(mremap(at, end - at, end - at, MREMAP_MAYMOVE | MREMAP_FIXED, there) == there);
		at = end;
	}
	memcpy(model->tag[to] + p, model->tag[from] + p, n * sizeof **model->tag);
}

static void resize_heap(int n) {
	need(!brk(heap + n * PAGE));
	for (int p = model->heap_pages; p < n; p++) model->heap[p] = rand() % 2 ? put(heap + p * PAGE, rand()) : 0;
	model->heap_pages = n;
}

static uint32_t read_into(char *at) {
	int p = rand() % PAGES;
	need(pread(file, at, PAGE, p * PAGE) == PAGE);
	return of_file(p);
}

static uint32_t send_into(char *at) {
	uint64_t from[WORDS];
	uint32_t tag = put(from, rand());
	need(process_vm_writev(getpid(), &(struct iovec){ from, PAGE }, 1, &(struct iovec){ at, PAGE }, 1, 0) == PAGE);
	return tag;
}

static void change_shared(void) {
	int p = rand() % FEW, q = rand() % FEW, r = rand() % FEW;
	model->shared[p] = put(shared + p * PAGE, rand());
	model->shared[q] = read_into(shared + q * PAGE);
	need(!madvise(shared + r * PAGE, PAGE, MADV_REMOVE) && !madvise(shared, (1 + p) * PAGE, MADV_PAGEOUT));
	model->shared[r] = 0;
}

static int exclusive(char *at) {
	uint64_t entry;
	int fd = open("/proc/self/pagemap", O_RDONLY);
	need(pread(fd, &entry, 8, (long)at / PAGE * 8) == 8 && !close(fd));
	return entry >> 56 & 1;
}

// merge writes two equal pages and has KSM merge them, where it runs. Then the first is left alone with that page.
static void merge(int s, int p) {
	madvise(page(s, 0), SIZE, MADV_MERGEABLE);
	fill(s, p, 1);
	model->tag[s][p + 1] = put(page(s, p + 1), model->tag[s][p]);
	while (*slurp("/sys/kernel/mm/ksm/run") == '1' && exclusive(page(s, p))) usleep(10000);
	fill(s, p + 1, 1);
}

// On RHEL 9.6 mprotect loses the dirty bit that cancels MADV_FREE, so that reclaim discards a written page.
static int mprotect_loses_writes(void) {
	volatile char *probe = mmap(NULL, PAGE, RW, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
	void *at = (void *)probe;
	*probe = 1;
	need(!madvise(at, PAGE, MADV_FREE));
	*probe = 1;
	need(!mprotect(at, PAGE, PROT_NONE) && !mprotect(at, PAGE, RW) && !madvise(at, PAGE, MADV_PAGEOUT));
	int lost = !*probe;
	need(!munmap(at, PAGE));
	return lost;
}

static void operate(char op) {
	int s = rand() % SLOTS, a = rand() % ANON, b = (a + 1 + rand() % 2) % ANON;
	if (lossy && (op == 'p' || op == 'r')) s = MAPPED; // which is never lazily freed
	int n = rand() % 4 ? 1 + rand() % 8 : 512, p = rand() % (PAGES / n) * n, child;
	char *at = page(s, p);
	if (closed) need(!mprotect(closed, PAGE, RW));
	closed = NULL;
	switch (op) {
	case 'w': fill(s, p, n); break;
	case 'k': // the kernel writes
		for (; n--; p++) model->tag[s][p] = rand() % 2 ? read_into(page(s, p)) : send_into(page(s, p));
		break;
	case 'd': // drop
	case 'z': // drop and read: the zero page, or that of the file
		need(!madvise(at, n * PAGE, MADV_DONTNEED));
		dropped(s, p, n);
		if (op == 'z') look(s, p, n);
		break;
	case 'l':
		need(!madvise(page(a, p), n * PAGE, MADV_FREE));
		while (n--) model->tag[a][p++] |= LAZY;
		break;
	case 'o': // discards lazily freed pages, and swaps the others out where there is swap
		for (s = 0; s < ANON; s++) need(!madvise(page(s, 0), SIZE, MADV_PAGEOUT));
		break;
	case 's': // write, and swap out with clean neighbours
	case 'i': // and in again
		fill(s, p, 1);
		need(!madvise(at, n * PAGE, MADV_PAGEOUT));
		if (op == 'i') look(s, p, n);
		break;
	case 'n': renew(s); break;
	case 'u': // a hole is mapped again, and may merge with its neighbours
		need(!munmap(at, n * PAGE));
		map(s, p, n), fill(s, p, 1);
		break;
	case 'g': // shrink and grow
		p = PAGES - n;
		need(!munmap(page(s, p), n * PAGE) && mremap(page(s, p - 1), PAGE, (n + 1) * PAGE, 0) == page(s, p - 1));
		dropped(s, p, n), fill(s, p, 1);
		break;
	case 'v': move(a, b, p, n), map(a, p, n), fill(a, p, n); break;
	case 'm': move(a, b, 0, PAGES), renew(a); break;
	case 'x': move(a, SLOTS, 0, PAGES), move(b, a, 0, PAGES), move(SLOTS, b, 0, PAGES); break;
	case 'y': // nearly uniform, so that few pages tell page tables apart
		for (int i = 0; i < PAGES; i++) model->tag[a][i] = put(page(a, i), 1);
		fill(a, p, 1);
		break;
	case 'p':
		need(!mprotect(page(s, 0), SIZE, PROT_NONE) && !mprotect(page(s, 0), SIZE, RW));
		fill(s, p, n);
		break;
	case 'r':
		fill(s, p, 1);
		need(!mprotect(closed = at, PAGE, rand() % 2 ? PROT_READ : PROT_NONE));
		break;
	case 'f':
		need((child = fork()) >= 0);
		if (!child) pause();
		fill(s, p, n);
		need(!kill(child, SIGKILL) && waitpid(child, NULL, 0) == child);
		break;
	case 't': madvise(page(a, 0), SIZE, MADV_HUGEPAGE); break; // for khugepaged
	case 'h': madvise(page(a, 0), SIZE, 25); break;            // MADV_COLLAPSE, Linux 6.1
	case 'j': merge(0, rand() % (PAGES - 1)); break;
	case 'e': madvise(page(0, 0), SIZE, MADV_UNMERGEABLE); break;
	case 'a': change_shared(); break;
	case 'b': resize_heap(rand() % FEW), resize_heap(rand() % FEW); break;
	case 'c': check(); break;
	}
}

static void make_file(const char *path) {
	uint64_t data[WORDS];
	need((file = creat(path, 0600)) >= 0);
	for (int p = 0; p < PAGES; p++) need(put(data, of_file(p)) && write(file, data, PAGE) == PAGE);
	need(!close(file) && (file = open(path, O_RDONLY)) >= 0);
}

int main(int argc, char **argv) {
	need(argc == 2);
	make_file(argv[1]);
	lossy = mprotect_loses_writes();
	need((model = mmap(page(-1, 0), sizeof *model, RW, MAP_PRIVATE | MAP_FIXED | MAP_ANONYMOUS, -1, 0)) != MAP_FAILED);
	need((shared = mmap(NULL, FEW * PAGE, RW, MAP_SHARED | MAP_ANONYMOUS, -1, 0)) != MAP_FAILED);
	heap = (char *)(((long)sbrk(2 * PAGE) + 2 * PAGE) & -PAGE);
	for (int s = 0; s < SLOTS; s++) renew(s);
	for (;;) {
		char order[128] = "", word[64];
		int seed;
		need(read(0, order, sizeof order - 1) > 0 && sscanf(order, "0 %63s %d", word, &seed) == 2);
		srand(seed);
		for (char *op = word; *op; op++) operate(*op);
		model->orders++;
		need(write(1, "ready\n", 6) == 6);
	}
}
