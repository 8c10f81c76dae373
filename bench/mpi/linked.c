/* linked is wide.c with 14 MB of pages that the loader relocates and then makes read-only. A rank
 * has that many if it loads LLVM, as hwloc's OpenCL plugin does. */
#include "wide.c"

enum { RELOCATED_PAGES = 14 * MB_WORDS / PAGE_WORDS };

__attribute__((used)) static const struct {
	const void *address;
	uint64_t rest[PAGE_WORDS - 1];
} relocated[RELOCATED_PAGES] = {[0 ... RELOCATED_PAGES - 1] = {relocated, {1}}};
