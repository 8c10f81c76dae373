#include "site/library.h"

#include <dlfcn.h>
#include <limits.h>
#include <link.h>
#include <signal.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define VERBS "libibverbs.so.1"

static struct site_library library;
static struct link_map *_Atomic loaded;  // which is also its handle
static struct sigaction handlers[NSIG];
static bool verbs_of_program;  // libibverbs was loaded before the site's library
static char *later_names;      // of the libraries that came with it, each ended by a zero
static size_t later_size;

static void *find(struct link_map *handle, const char *name, bool *complete) {
  void *function = dlsym(handle, name);
  if (!function) *complete = false;
  return function;
}

static bool is_loaded(const char *name) {
  void *handle = dlopen(name, RTLD_LAZY | RTLD_NOLOAD);
  if (handle) dlclose(handle);
  return handle != NULL;
}

const struct site_library *library_load(const char **problem) {
  static char text[PATH_MAX];
  if (loaded) return &library;
  const char *path = getenv("LAM_FABRIC_LOAD");
  if (!path || !*path) path = "libfabric.so.1";
  verbs_of_program = is_loaded(VERBS);
  // Global, as providers in files of their own would look for its other functions in the library with its soname.
  struct link_map *handle = dlopen(path, RTLD_NOW | RTLD_GLOBAL);
  bool complete = handle != NULL;
  if (handle) {
#define LOAD(name) library.name = find(handle, "fi_" #name, &complete)
    LOAD(getinfo), LOAD(dupinfo), LOAD(freeinfo), LOAD(fabric), LOAD(version), LOAD(strerror);
#undef LOAD
    (void)find(handle, "fi_getparams", &complete);  // which lampause's library lacks
  }
  if (!complete) {
    (void)snprintf(text, sizeof text, "the site's libfabric cannot be loaded (%s)", dlerror() ?: path);
    if (handle) dlclose(handle);
    *problem = text;
    return NULL;
  }
  library.path = handle->l_name;
  loaded = handle;
  return &library;
}

static void save_handlers(void) {
  for (int signal = 1; signal < NSIG; signal++) sigaction(signal, NULL, &handlers[signal]);
}

static bool handler_changed(int signal, struct sigaction *now) {
  return sigaction(signal, NULL, now) == 0 && now->sa_handler != handlers[signal].sa_handler;
}

// unload_verbs_drivers closes what libibverbs opens and never closes. They would keep it loaded, with the GUIDs of this
// host's adapters, which it takes for those of the next host.
static void unload_verbs_drivers(void) {
  for (const char *name = later_names; !verbs_of_program && name < later_names + later_size; name += strlen(name) + 1) {
    void *handle = dlopen(name, RTLD_LAZY | RTLD_NOLOAD);
    if (!handle) continue;
    const bool driver = !strstr(name, VERBS) && dlsym(handle, "ibv_get_device_list");
    dlclose(handle);
    if (driver) dlclose(handle);
  }
  later_size = 0;
}

bool library_unload(void) {
  static const char *const keepers[] = {"librdmacm.so.1", "libpsm2.so.2", "libxpmem.so.0"};
  if (!loaded) return true;
  char *path = allocated(strdup(library.path));
  save_handlers();
  dlclose(loaded);
  bool gone = !is_loaded(path);  // providers in files of their own keep it loaded
  if (gone) unload_verbs_drivers();
  struct sigaction now;
  for (int signal = 1; signal < NSIG; signal++) {  // destructors install what their constructors had found
    if (handler_changed(signal, &now)) sigaction(signal, &handlers[signal], NULL);
  }
  loaded = NULL;
  for (size_t i = 0; i < COUNT(keepers); i++) gone = gone && !is_loaded(keepers[i]);
  free(path);
  return gone;
}

void library_begin_opening(void) { save_handlers(); }

// came_with_library reports whether code is in the site's library, or in one that was loaded later.
static bool came_with_library(const void *code) {
  Dl_info info;
  struct link_map *object = NULL;
  if (!dladdr1(code, &info, (void **)&object, RTLD_DL_LINKMAP)) return false;
  while (object && object != loaded) object = object->l_prev;
  return object != NULL;
}

void library_end_opening(void) {
  const struct link_map *first = later_size == 0 && loaded ? loaded->l_next : NULL;
  for (const struct link_map *object = first; object; object = object->l_next) {
    const size_t size = strlen(object->l_name) + 1;
    later_names = allocated(realloc(later_names, later_size + size));
    memcpy(later_names + later_size, object->l_name, size);
    later_size += size;
  }
  struct sigaction now;
  for (int signal = 1; signal < NSIG; signal++) {
    if (handler_changed(signal, &now) && came_with_library((void *)now.sa_handler)) {
      sigaction(signal, &handlers[signal], NULL);
    }
  }
}

static bool contains(const struct dl_phdr_info *object, const void *code) {
  for (const ElfW(Phdr) *segment = object->dlpi_phdr; segment < object->dlpi_phdr + object->dlpi_phnum; segment++) {
    const uintptr_t start = object->dlpi_addr + segment->p_vaddr;
    if (segment->p_type == PT_LOAD && (uintptr_t)code - start < segment->p_memsz) return true;
  }
  return false;
}

enum { NOT_FOUND, OF_SITE, OF_PROGRAM };

// classify_caller takes this library for the site's: it calls none of its own exports, so it is the caller only
// after tail calls. libfabric loads providers from files that are named *-fi.so.
static int classify_caller(struct dl_phdr_info *object, size_t size, void *caller) {
  if (!contains(object, caller)) return NOT_FOUND;
  const struct link_map *site = loaded;
  const bool of_site = (site && object->dlpi_addr == site->l_addr) || strstr(object->dlpi_name, "-fi.so") ||
                       contains(object, (void *)classify_caller);
  return of_site ? OF_SITE : OF_PROGRAM;
}

void *library_function(const char *name, const char *version, const void *caller) {
  struct link_map *site = loaded;
  if (!site || dl_iterate_phdr(classify_caller, (void *)caller) != OF_SITE) return NULL;
  return version ? dlvsym(site, name, version) : dlsym(site, name);
}
