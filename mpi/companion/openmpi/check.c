// Checks that the loaded library has the layout of abi.h. A vendor's build may have another under the same version.
#include <dlfcn.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "openmpi/abi.h"

// Bounds of plausible values.
enum { MAX_CLASS_DEPTH = 16, MAX_OBJECT_BYTES = 4096 };

bool is_in_library_of(const void *address, const void *known) {
  Dl_info a, b;
  return dladdr(address, &a) && dladdr(known, &b) && a.dli_fbase == b.dli_fbase;
}

bool is_function(const void *address, const char *name, const void *component) {
  const void *exported = find_symbol(name);
  return exported ? address == exported : is_in_library_of(address, component);
}

bool is_component(const struct component *c, const char *framework, int version, const char *name) {
  return strncmp(c->framework, framework, sizeof c->framework) == 0 && c->framework_version[0] == version &&
         c->framework_version[1] == 0 && strncmp(c->name, name, sizeof c->name) == 0;
}

// One array has the constructors, a null pointer and the destructors, of which the class's own is the first.
bool is_class(const struct object_class *c, size_t least_size) {
  const uintptr_t entries = ((uintptr_t)c->destructors - (uintptr_t)c->constructors) / sizeof(void *);
  return c->size >= least_size && c->size <= MAX_OBJECT_BYTES && c->depth > 0 && c->depth <= MAX_CLASS_DEPTH &&
         entries > 0 && entries <= (uintptr_t)c->depth + 1 && c->destructors[0] == c->destruct;
}

bool is_first_local_rank(void) {
  const char *rank = getenv("OMPI_COMM_WORLD_LOCAL_RANK");
  return !rank || strcmp(rank, "0") == 0;
}

void report_difference(const char *what, const char *consequence) {
  (void)fprintf(stderr,
                "lam: this build of Open MPI 4 differs from the releases in %s, so lampause cannot correct its wrong "
                "results: %s. Use an unmodified Open MPI 4, Open MPI 5 or MPICH\n",
                what, consequence);
}
