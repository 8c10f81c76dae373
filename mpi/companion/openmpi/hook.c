// A component of Open MPI's framework "hook". In version 4 it corrects calls that give wrong results on the paths
// to which lampause restricts the library. In other versions it does nothing.
#include <dlfcn.h>
#include <fcntl.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/sendfile.h>
#include <sysexits.h>
#include <unistd.h>

#include "openmpi/abi.h"

struct library mpi;
static void *libmpi;

// Components are either built in, or loaded with RTLD_GLOBAL. The program has its own copy of variables that it uses.
void *find_symbol(const char *name) {
  void *symbol = dlsym(RTLD_DEFAULT, name);
  return symbol ? symbol : dlsym(libmpi, name);
}

static bool finds_open_mpi_4(void) {
  char version[256];  // MPI_MAX_LIBRARY_VERSION_STRING
  int length;
  libmpi = dlopen("libmpi.so.40", RTLD_LAZY | RTLD_NOLOAD);
  int (*get_version)(char *, int *) = find_symbol("PMPI_Get_library_version");
  return get_version && get_version(version, &length) == SUCCESS && strncmp(version, "Open MPI v4.", 12) == 0;
}

// Fills mpi. Returns the name of a missing symbol, or NULL.
static const char *load_symbols(void) {
#define FIND(name, ...) \
  if (!(mpi.name = find_symbol(#name))) return #name;
  FUNCTIONS(FIND)
  VARIABLES(FIND)
  return NULL;
}

// Has the library close its components for windows, which takes no knowledge of any structure.
static void refuse_all_windows(const char *difference) {
  int (*close_components)(void) = find_symbol("ompi_osc_base_finalize");
  if (!close_components || close_components() != SUCCESS) {
    report_difference(difference, "the program is ended");
    _exit(EX_SOFTWARE);
  }
  if (is_first_local_rank()) report_difference(difference, "windows are refused");
}

static void after_init(void) {
  if (!finds_open_mpi_4()) return;
  const char *in_windows = load_symbols(), *in_sends = in_windows;
  if (!in_windows) {
    in_windows = correct_windows(find_symbol("mca_osc_pt2pt_component"), find_symbol("mca_osc_rdma_component"));
    in_sends = correct_buffered_sends();
  }
  if (in_windows) refuse_all_windows(in_windows);
  if (in_sends && is_first_local_rank()) report_difference(in_sends, "requests of MPI_Bsend_init may send old data");
}

// Returns this component in a copy of its file that only this process has, or NULL. A checkpoint holds that copy,
// so it stays valid when lampause is upgraded. The descriptor stays open, as debuggers read libraries by name.
static struct hook_component *private_copy(void) {
  Dl_info self;
  char path[32];
  void *copy = NULL;
  const int file = dladdr(&mpi, &self) ? open(self.dli_fname, O_RDONLY | O_CLOEXEC) : -1;
  if (file < 0) return NULL;
  const int memory = memfd_create("mca_hook_lampause", MFD_CLOEXEC);
  (void)snprintf(path, sizeof path, "/proc/%d/fd/%d", getpid(), memory);
  ssize_t copied = 1;
  while (copied > 0) copied = sendfile(memory, file, NULL, 1 << 20);
  if (copied == 0) copy = dlopen(path, RTLD_NOW);
  close(file);
  if (!copy) close(memory);
  return copy ? dlsym(copy, "mca_hook_lampause_component") : NULL;
}

// NOT_AVAILABLE makes Open MPI unload the file, without a message.
static int open_component(void) {
  if (!finds_open_mpi_4()) return NOT_AVAILABLE;
  // With atomic operations, osc rdma unpacks the result of MPI_Get_accumulate from the wrong address.
  setenv("OMPI_MCA_osc_rdma_network_max_amo", "0", 0);
  // With more receives, osc pt2pt lets later calls overtake an accumulation that waits.
  setenv("OMPI_MCA_osc_pt2pt_receive_count", "1", 0);
  int (*register_hook)(struct hook_component *) = find_symbol("ompi_hook_base_register_callbacks");
  struct hook_component *copy = register_hook ? private_copy() : NULL;
  return copy && register_hook(copy) == SUCCESS ? NOT_AVAILABLE : SUCCESS;
}

__attribute__((visibility("default"))) struct hook_component mca_hook_lampause_component = {
    .base = {.mca_version = {2, 1, 0},
             .project = "ompi",
             .framework = "hook",
             .framework_version = {1, 0, 0},
             .name = "lampause",
             .open = open_component},
    .after_init = after_init,
};
