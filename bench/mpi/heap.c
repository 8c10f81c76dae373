/* heap MEGABYTES WORDS: one process without MPI that holds MEGABYTES of random memory, and in
 * each step changes so many WORDS at random places and sleeps for a millisecond. It ticks
 * (tick.h) until it is killed, or finds a word that it has not written. */
#include <stdlib.h>

#include "tick.h"

int main(int argc, char **argv)
{
	const size_t words = (size_t)(argc > 1 ? atol(argv[1]) : 64) * MB_WORDS;
	const long changes = argc > 2 ? atol(argv[2]) : 0;
	const struct timespec nap = {0, changes > 0 ? 1000000 : 10000000};
	uint64_t *memory = malloc(words * sizeof *memory), draws = 0;

	if (memory == NULL) {
		perror("heap");
		return 2;
	}
	for (size_t i = 0; i < words; i++)
		memory[i] = mix(i);
	for (long step = 0;; step++) {
		for (long k = 0; k < changes; k++) {
			const size_t i = mix(draws++) % words;

			if ((uint32_t)memory[i] != (uint32_t)mix(i)) {
				fprintf(stderr, "heap: word %zu is wrong in step %ld\n", i, step);
				return 3;
			}
			memory[i] += UINT64_C(1) << 32;
		}
		__asm__ volatile("" : : "r"(memory) : "memory"); /* the memory is needed, also without changes */
		tick(step);
		nanosleep(&nap, NULL);
	}
}
