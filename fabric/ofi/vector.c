// fi_av(3). An address is an index, whichever type of vector was asked for.
#include <arpa/inet.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "ofi/ofi.h"

static int vector_insert(struct fid_av *fid, const void *names, size_t count, fi_addr_t *addresses, uint64_t flags,
                         void *context) {
  struct vector *vector = CONTAINER(fid, struct vector, fid);
  if (count == 0) return 0;
  int inserted = 0;
  runtime_lock();
  vector->names = allocated(reallocarray(vector->names, vector->count + count, sizeof *vector->names));
  for (size_t i = 0; i < count; i++) {
    struct name *name = &vector->names[vector->count];
    memcpy(name, (const char *)names + i * sizeof *name, sizeof *name);
    const bool valid = name->version == PROTOCOL_VERSION;
    if (addresses) addresses[i] = valid ? vector->count : FI_ADDR_NOTAVAIL;
    if (flags & FI_SYNC_ERR) ((int *)context)[i] = valid ? 0 : FI_EINVAL;
    vector->count += valid;
    inserted += valid;
  }
  runtime_unlock();
  return inserted;
}

// vector_remove keeps the entries: their peers may still lack messages, and no index is used twice.
static int vector_remove(struct fid_av *fid, fi_addr_t *addresses, size_t count, uint64_t flags) { return 0; }

static int vector_lookup(struct fid_av *fid, fi_addr_t address, void *name, size_t *size) {
  const struct vector *vector = CONTAINER(fid, struct vector, fid);
  runtime_lock();
  const bool known = address < vector->count;
  if (known && *size > 0) memcpy(name, &vector->names[address], smaller(*size, sizeof(struct name)));
  runtime_unlock();
  *size = sizeof(struct name);
  return known ? 0 : -FI_EINVAL;
}

static const char *vector_text(struct fid_av *fid, const void *bytes, char *text, size_t *size) {
  struct name name;
  char ip[INET_ADDRSTRLEN];
  memcpy(&name, bytes, sizeof name);
  *size = 1 + (size_t)snprintf(text, *size, PROVIDER_NAME "://%s:%u", inet_ntop(AF_INET, &name.ip, ip, sizeof ip),
                               name.port);
  return text;
}

static int vector_close(struct fid *fid) {
  struct vector *vector = CONTAINER(fid, struct vector, fid.fid);
  if (in_use(&vector->users)) return -FI_EBUSY;
  free(vector->names);
  free(vector);
  return 0;
}

int vector_open(struct fid_domain *domain, struct fi_av_attr *attr, struct fid_av **result, void *context) {
  static struct fi_ops object = OBJECT_OPS(vector_close);
  static struct fi_ops_av ops = {
      .size = sizeof ops,
      .insert = vector_insert,
      .insertsvc = NOT_OFFERED,
      .insertsym = NOT_OFFERED,
      .remove = vector_remove,
      .lookup = vector_lookup,
      .straddr = vector_text,
  };
  if (attr->name || attr->flags & ~FI_SYMMETRIC) return -FI_ENOSYS;
  if (attr->type == FI_AV_UNSPEC) attr->type = FI_AV_TABLE;
  struct vector *vector = allocate(sizeof *vector, 0);
  vector->fid = (struct fid_av){.fid = {FI_CLASS_AV, context, &object}, .ops = &ops};
  *result = &vector->fid;
  return 0;
}
