// fi_fabric(3) and fi_domain(3).
#include <stdlib.h>

#include "base/settings.h"
#include "ofi/ofi.h"

ssize_t not_offered(void) { return -FI_ENOSYS; }

bool in_use(const size_t *users) {
  runtime_lock();
  const bool used = *users > 0;
  runtime_unlock();
  return used;
}

// domain_close leaves the memory to regions that are still registered: programs may end without freeing
// their windows, and MPI would report an error here.
static int domain_close(struct fid *fid) {
  struct domain *domain = CONTAINER(fid, struct domain, fid.fid);
  if (!in_use(&domain->users)) free(domain);
  return 0;
}

static int domain_open(struct fid_fabric *fabric, struct fi_info *info, struct fid_domain **result, void *context) {
  static struct fi_ops object = OBJECT_OPS(domain_close);
  static struct fi_ops_domain ops = {
      .size = sizeof ops,
      .av_open = vector_open,
      .cq_open = queue_open,
      .endpoint = endpoint_open,
      .scalable_ep = NOT_OFFERED,
      .cntr_open = counter_open,
      .poll_open = NOT_OFFERED,
      .stx_ctx = NOT_OFFERED,
      .srx_ctx = NOT_OFFERED,
      .query_atomic = atomic_query,
  };
  struct domain *domain = allocate(sizeof *domain, 0);
  domain->fid = (struct fid_domain){.fid = {FI_CLASS_DOMAIN, context, &object}, .ops = &ops, .mr = &memory_ops};
  *result = &domain->fid;
  return 0;
}

static int fabric_close(struct fid *fid) {
  free(CONTAINER(fid, struct fid_fabric, fid));
  return 0;
}

int fabric_open(struct fi_fabric_attr *attr, struct fid_fabric **result, void *context) {
  static struct fi_ops object = OBJECT_OPS(fabric_close);
  static struct fi_ops_fabric ops = {
      .size = sizeof ops,
      .domain = domain_open,
      .passive_ep = NOT_OFFERED,
      .eq_open = NOT_OFFERED,
      .wait_open = NOT_OFFERED,
      .trywait = NOT_OFFERED,
  };
  if (!settings()) return -FI_EINVAL;
  *result = allocate(sizeof **result, 0);
  **result =
      (struct fid_fabric){.fid = {FI_CLASS_FABRIC, context, &object}, .ops = &ops, .api_version = attr->api_version};
  return 0;
}
