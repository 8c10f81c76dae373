// Over libfabric, MPICH and MVAPICH get MPI_Rget and MPI_Rput with derived datatypes wrong: depending on the release,
// the request completes before the data is unpacked, never completes, or the call crashes. The calls without a
// request are right. This library is preloaded, so it takes such calls and makes those.
#include <dlfcn.h>
#include <stdbool.h>
#include <stddef.h>
#include <string.h>

// Handles are ints or pointers, depending on the MPI. Both are passed alike.
typedef void *handle;
typedef int transfer(void *, int, handle, int rank, ptrdiff_t, int, handle, handle window);
typedef int requested(void *, int, handle, int rank, ptrdiff_t, int, handle, handle window, void *request);
requested MPI_Rget, MPI_Rput;

// Python loads its MPI with RTLD_LOCAL; then only the caller's library leads to it.
static void *find(const char *name, const void *caller) {
  Dl_info from;
  void *symbol = dlsym(RTLD_NEXT, name);
  if (symbol || !dladdr(caller, &from)) return symbol;
  void *library = dlopen(from.dli_fname, RTLD_LAZY | RTLD_NOLOAD);
  return library ? dlsym(library, name) : NULL;
}

// One of the two calls, as the MPI has it.
struct call {
  _Atomic(requested *) own;
  transfer *plain;  // NULL if the call is right
  int (*envelope)(handle, int *, int *, int *, int *);
  int (*flush)(int rank, handle window);
};

static void look_up(struct call *c, const char *name, const char *plain, const void *caller) {
  char version[8192] = "";  // the greatest MPI_MAX_LIBRARY_VERSION_STRING
  int length;
  int (*get_version)(char *, int *) = find("PMPI_Get_library_version", caller);
  if (get_version) get_version(version, &length);
  if (strncmp(version, "MPICH", 5) == 0 || strncmp(version, "MVAPICH", 7) == 0) c->plain = find(plain, caller);
  c->envelope = find("PMPI_Type_get_envelope", caller);
  c->flush = find("PMPI_Win_flush_local", caller);
  c->own = find(name, caller);
}

static bool is_derived(const struct call *c, handle type) {
  int integers, addresses, types = 0, combiner;
  c->envelope(type, &integers, &addresses, &types, &combiner);
  return types > 0;
}

static int issue(const struct call *c, void *buffer, int count, handle type, int rank, ptrdiff_t place,
                 int target_count, handle target_type, handle window, void *request) {
  if (c->plain && count > 0 && (is_derived(c, type) || is_derived(c, target_type))) {
    int error = c->plain(buffer, count, type, rank, place, target_count, target_type, window);
    if (!error) error = c->flush(rank, window);
    if (error) return error;
    count = target_count = 0;  // only for its request
  }
  return c->own(buffer, count, type, rank, place, target_count, target_type, window, request);
}

__attribute__((visibility("default"))) int MPI_Rget(void *buffer, int count, handle type, int rank, ptrdiff_t place,
                                                    int target_count, handle target_type, handle window,
                                                    void *request) {
  static struct call get;
  if (!get.own) look_up(&get, "MPI_Rget", "PMPI_Get", __builtin_return_address(0));
  return issue(&get, buffer, count, type, rank, place, target_count, target_type, window, request);
}

__attribute__((visibility("default"))) int MPI_Rput(void *buffer, int count, handle type, int rank, ptrdiff_t place,
                                                    int target_count, handle target_type, handle window,
                                                    void *request) {
  static struct call put;
  if (!put.own) look_up(&put, "MPI_Rput", "PMPI_Put", __builtin_return_address(0));
  return issue(&put, buffer, count, type, rank, place, target_count, target_type, window, request);
}
