// The site's libfabric, loaded beside the library that has its soname.
//
// RTLD_DEEPBIND would keep the two apart, but would also give the site's library another malloc than the one of a
// program that brings its own. So its calls of its own functions arrive in ofi/exports.c, which passes them back.
#pragma once

#include <rdma/fabric.h>

#include "base/base.h"

struct site_library {
  __typeof__(fi_getinfo) *getinfo;
  __typeof__(fi_dupinfo) *dupinfo;
  __typeof__(fi_freeinfo) *freeinfo;
  __typeof__(fi_fabric) *fabric;
  __typeof__(fi_version) *version;
  __typeof__(fi_strerror) *strerror;
  const char *path;
};

// library_load loads LAM_FABRIC_LOAD, unless a library is loaded. It returns NULL with a `problem`.
const struct site_library *library_load(const char **problem);

// library_unload reports whether all libraries are gone that are known to remember descriptors of devices.
bool library_unload(void);

// library_function returns the site's function if `caller` is code of the site's library or of its providers, else
// NULL. A `version` of NULL is the default one. It takes no lock of ours.
void *library_function(const char *name, const char *version, const void *caller);

// Between these calls the site's library may load others, and install signal handlers. These are replaced by the
// program's again, as they would outlive their code.
void library_begin_opening(void);
void library_end_opening(void);
