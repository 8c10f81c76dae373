// The functions of libfabric.so.1. The library takes its place: beside a plug-in the real one would load
// other providers, which keep devices open.
#include <stdio.h>
#include <string.h>

#include "ofi/ofi.h"

static int getinfo(uint32_t version, const char *node, const char *service, uint64_t flags, const struct fi_info *hints,
                   struct fi_info **info) {
  return info_get(version, node, service, flags, hints, info);
}

static struct fi_info *dupinfo(const struct fi_info *info) { return info_copy(info); }
static void freeinfo(struct fi_info *info) { info_free(info); }

int fi_fabric(struct fi_fabric_attr *attr, struct fid_fabric **fabric, void *context) {
  return fabric_open(attr, fabric, context);
}

// Headers before libfabric 2.0 lack it.
int fi_fabric2(struct fi_info *info, struct fid_fabric **fabric, uint64_t flags, void *context);
int fi_fabric2(struct fi_info *info, struct fid_fabric **fabric, uint64_t flags, void *context) {
  return flags ? -FI_EBADFLAGS : fabric_open(info->fabric_attr, fabric, context);
}

uint32_t fi_version(void) { return FI_VERSION(FI_MAJOR_VERSION, FI_MINOR_VERSION); }
const char *fi_strerror(int errnum) { return error_text(errnum); }

// There is no cache of registrations to open, nor a log.
int fi_open(uint32_t version, const char *name, void *attr, size_t attr_len, uint64_t flags, struct fid **fid,
            void *context) {
  return -FI_ENOSYS;
}

// MPIs use this for their debugging output only.
char *fi_tostr(const void *data, enum fi_type datatype) {
  static char text[] = "(lampause fabric)";
  return text;
}

char *fi_tostr_r(char *buf, size_t len, const void *data, enum fi_type datatype) {
  (void)snprintf(buf, len, "%s", fi_tostr(data, datatype));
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
#define VERSION(name, at, minor)                                        \
  extern __typeof__(name) name##_##minor __attribute__((alias(#name))); \
  __asm__(".symver " #name "_" #minor ", fi_" #name at "FABRIC_1." #minor)
#define INFO_VERSION(at, minor) \
  VERSION(getinfo, at, minor);  \
  VERSION(dupinfo, at, minor);  \
  VERSION(freeinfo, at, minor)

INFO_VERSION("@", 1);
INFO_VERSION("@", 2);
INFO_VERSION("@@", 3);
INFO_VERSION("@", 7);
INFO_VERSION("@", 8);
INFO_VERSION("@", 9);
INFO_VERSION("@", 10);
