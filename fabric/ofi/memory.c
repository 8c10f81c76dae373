// fi_mr(3). The program chooses the keys, and peers give offsets. Nothing is pinned.
#include <stdlib.h>

#include "ofi/ofi.h"
#include "protocol/rma.h"

struct memory {
  struct fid_mr fid;
  struct domain *domain;
  struct region region;  // in the domain's map if it allows any access
};

static int memory_close(struct fid *fid) {
  struct memory *memory = CONTAINER(fid, struct memory, fid.fid);
  runtime_lock();
  if (memory->region.access) region_remove(&memory->domain->regions, &memory->region);
  memory->domain->users--;
  runtime_unlock();
  free(memory);
  return 0;
}

static int register_one(struct fid *fid, const void *buf, size_t len, uint64_t access, uint64_t offset, uint64_t key,
                        uint64_t flags, struct fid_mr **result, void *context) {
  static struct fi_ops ops = OBJECT_OPS(memory_close);
  if (offset != 0) return -FI_EINVAL;
  struct memory *memory = allocate(sizeof *memory, 0);
  memory->fid = (struct fid_mr){.fid = {FI_CLASS_MR, context, &ops}, .mem_desc = memory, .key = key};
  memory->domain = CONTAINER(fid, struct domain, fid.fid);
  memory->region = (struct region){
      .key = key, .start = (uintptr_t)buf, .size = len, .access = access & (FI_REMOTE_READ | FI_REMOTE_WRITE)};
  runtime_lock();
  const bool added = !memory->region.access || region_add(&memory->domain->regions, &memory->region);
  if (added) memory->domain->users++;
  runtime_unlock();
  if (!added) {
    free(memory);
    return -FI_ENOKEY;
  }
  *result = &memory->fid;
  return 0;
}

static int register_vector(struct fid *fid, const struct iovec *iov, size_t count, uint64_t access, uint64_t offset,
                           uint64_t key, uint64_t flags, struct fid_mr **result, void *context) {
  if (count != 1) return -FI_EINVAL;
  return register_one(fid, iov->iov_base, iov->iov_len, access, offset, key, flags, result, context);
}

static int register_attributes(struct fid *fid, const struct fi_mr_attr *attr, uint64_t flags, struct fid_mr **result) {
  return register_vector(fid, attr->mr_iov, attr->iov_count, attr->access, attr->offset, attr->requested_key, flags,
                         result, attr->context);
}

struct fi_ops_mr memory_ops = {
    .size = sizeof memory_ops,
    .reg = register_one,
    .regv = register_vector,
    .regattr = register_attributes,
};
