// The functions of libfabric.so.1. The library takes its place: beside a plug-in the real one would load
// other providers, which keep devices open.
#include <stdio.h>
#include <string.h>

#include "ofi/ofi.h"
#include "site/library.h"
#include "site/site.h"

// PASS_BACK gives the site's libfabric its own function, where it has found ours; see site/library.h.
#define PASS_BACK(name, version, ...)                                                              \
  __typeof__(name) *const of_site = library_function(#name, version, __builtin_return_address(0)); \
  if (of_site) return of_site(__VA_ARGS__)

int fi_fabric(struct fi_fabric_attr *attr, struct fid_fabric **fabric, void *context) {
  PASS_BACK(fi_fabric, NULL, attr, fabric, context);
  return fabric_open(attr, fabric, context);
}

// Headers before libfabric 2.0 lack it.
int fi_fabric2(struct fi_info *info, struct fid_fabric **fabric, uint64_t flags, void *context);
int fi_fabric2(struct fi_info *info, struct fid_fabric **fabric, uint64_t flags, void *context) {
  PASS_BACK(fi_fabric2, NULL, info, fabric, flags, context);
  return flags ? -FI_EBADFLAGS : fabric_open(info->fabric_attr, fabric, context);
}

uint32_t fi_version(void) {
  PASS_BACK(fi_version, NULL);
  return FI_VERSION(FI_MAJOR_VERSION, FI_MINOR_VERSION);
}

const char *fi_strerror(int errnum) {
  PASS_BACK(fi_strerror, NULL, errnum);
  return error_text(errnum);
}

// There is no cache of registrations to open, nor a log.
int fi_open(uint32_t version, const char *name, void *attr, size_t attr_len, uint64_t flags, struct fid **fid,
            void *context) {
  PASS_BACK(fi_open, NULL, version, name, attr, attr_len, flags, fid, context);
  return -FI_ENOSYS;
}

// MPIs use this for their debugging output only.
static char description[] = "(lampause fabric)";

char *fi_tostr(const void *data, enum fi_type datatype) {
  PASS_BACK(fi_tostr, NULL, data, datatype);
  return description;
}

char *fi_tostr_r(char *buf, size_t len, const void *data, enum fi_type datatype) {
  PASS_BACK(fi_tostr_r, NULL, buf, len, data, datatype);
  (void)snprintf(buf, len, "%s", description);
  return buf;
}

// For lam bench.
void lampause_fabric_reconnect(void);
void lampause_fabric_reconnect(void) { runtime_reconnect(); }

const char *error_text(int error) {
  switch (error < 0 ? -error : error) {
    case FI_ETOOSMALL: return "The buffer is too small";
    case FI_EAVAIL: return "An operation has failed";
    case FI_EBADFLAGS: return "The lampause fabric does not offer these flags";
    case FI_ENOSYS: return "The lampause fabric does not offer this call";
    case FI_ETRUNC: return "The message is longer than its buffer";
    case FI_ENOKEY: return "The key is in use";
    case FI_ENOAV: return "The endpoint has no address vector";
    default: return strerror(error < 0 ? -error : error);
  }
}

// Programs ask for the version of a function that they were built with. These three have several, which
// only add fields to structs; info.c leaves room for those.
#define VERSION(name, at, minor)        \
  __typeof__(fi_##name) name##_##minor; \
  __asm__(".symver " #name "_" #minor ", fi_" #name at "FABRIC_1." #minor)
#define INFO_VERSION(at, minor)                                                                \
  VERSION(getinfo, at, minor);                                                                 \
  VERSION(dupinfo, at, minor);                                                                 \
  VERSION(freeinfo, at, minor);                                                                \
  int getinfo_##minor(uint32_t version, const char *node, const char *service, uint64_t flags, \
                      const struct fi_info *hints, struct fi_info **info) {                    \
    PASS_BACK(fi_getinfo, "FABRIC_1." #minor, version, node, service, flags, hints, info);     \
    site_note_caller(__builtin_return_address(0));                                             \
    return info_get(version, node, service, flags, hints, info);                               \
  }                                                                                            \
  struct fi_info *dupinfo_##minor(const struct fi_info *info) {                                \
    PASS_BACK(fi_dupinfo, "FABRIC_1." #minor, info);                                           \
    return info_copy(info);                                                                    \
  }                                                                                            \
  void freeinfo_##minor(struct fi_info *info) {                                                \
    PASS_BACK(fi_freeinfo, "FABRIC_1." #minor, info);                                          \
    info_free(info);                                                                           \
  }

INFO_VERSION("@", 1)
INFO_VERSION("@", 2)
INFO_VERSION("@@", 3)
INFO_VERSION("@", 7)
INFO_VERSION("@", 8)
INFO_VERSION("@", 9)
INFO_VERSION("@", 10)
