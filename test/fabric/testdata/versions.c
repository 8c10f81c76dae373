// A program that uses libfabric; with STUB, a library to link it with.
#ifdef STUB
void fi_getinfo(void) {}
void fi_dupinfo(void) {}
void fi_freeinfo(void) {}
void fi_fabric2(void) {}
#else
#include <rdma/fabric.h>

int fi_fabric2(struct fi_info *info, struct fid_fabric **fabric, uint64_t flags, void *context);

int main(void) {
  struct fi_info *hints = fi_dupinfo(NULL), *info = NULL;
  struct fid_fabric *fabric = NULL;
  if (fi_getinfo(FI_VERSION(2, 7), NULL, NULL, 0, hints, &info) != 0) return 1;
  // Newer versions have more fields at the ends of these, which must read as "not offered".
  if (*(uint64_t *)(info->ep_attr + 1) != 0 || *(uint64_t *)(info->domain_attr + 1) != 0) return 2;
  if (fi_fabric2(info, &fabric, 0, NULL) != 0) return 3;
  fi_freeinfo(info);
  fi_freeinfo(hints);
  return fi_close(&fabric->fid) != 0;
}
#endif
