/* What heap.c, churn.c and wide.c share: contents that neither compress nor repeat, and the lines
 * by which a program tells when it ran. */
#include <stdint.h>
#include <stdio.h>
#include <time.h>

enum { PAGE_WORDS = 512, MB_WORDS = 1 << 17 };

static uint64_t mix(uint64_t x)
{
	x = (x + 1) * UINT64_C(0x9e3779b97f4a7c15);
	x = (x ^ x >> 32) * UINT64_C(0xd6e8feb86659fd93);
	return x ^ x >> 32;
}

/* tick prints "tick STEP MICROSECONDS" unless it has done so in the last 10 ms. The time is
 * the wall clock's, as a restart may set the others back. */
static void tick(long step)
{
	static long long last;
	struct timespec t;

	clock_gettime(CLOCK_REALTIME, &t);
	const long long now = t.tv_sec * 1000000LL + t.tv_nsec / 1000;
	if (now - last < 10000)
		return;
	last = now;
	printf("tick %ld %lld\n", step, now);
	fflush(stdout);
}
