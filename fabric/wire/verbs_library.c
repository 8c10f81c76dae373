#include "wire/verbs_library.h"

#include <dlfcn.h>
#include <pthread.h>
#include <stdbool.h>

static struct verbs_library library;
static bool complete;

static void *find(void *handle, const char *name) {
  void *function = dlsym(handle, name);
  if (!function) complete = false;
  return function;
}

static void load(void) {
  void *handle = dlopen("libibverbs.so.1", RTLD_NOW);
  if (!handle) return;
  complete = true;
#define LOAD(name) library.name = find(handle, "ibv_" #name)
  VERBS_FUNCTIONS(LOAD);
#undef LOAD
  if (complete) library.fork_init();  // before Linux 5.12 a fork may take a queue's pages from the device
}

const struct verbs_library *ibv(void) {
  static pthread_once_t once = PTHREAD_ONCE_INIT;
  pthread_once(&once, load);
  return complete ? &library : NULL;
}
