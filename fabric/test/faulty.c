// The system's libfabric with the fault that FI_FAULT names, for lam-fabric-check:
//
//   changes  one byte of each long transfer
//   keeps    the descriptor of a device
//   leaks    another descriptor each time that it is opened
//   once     it cannot be opened again
//   aborts   when it is opened
#include <dlfcn.h>
#include <fcntl.h>
#include <rdma/fi_domain.h>
#include <rdma/fi_endpoint.h>
#include <rdma/fi_errno.h>
#include <rdma/fi_tagged.h>
#include <stdbool.h>
#include <stdlib.h>
#include <string.h>

static struct fi_ops_fabric fabric_ops, real_fabric_ops;
static struct fi_ops_domain domain_ops, real_domain_ops;
static struct fi_ops_tagged tagged_ops, real_tagged_ops;

static bool has_fault(const char *name) { return strcmp(getenv("FI_FAULT") ?: "", name) == 0; }

static ssize_t send_changed(struct fid_ep *endpoint, const void *bytes, size_t size, void *descriptor, fi_addr_t to,
                            uint64_t tag, void *context) {
  static char changed[2 << 20];
  memcpy(changed, bytes, size);
  changed[size - 1] ^= 1;
  return real_tagged_ops.send(endpoint, changed, size, descriptor, to, tag, context);
}

static int open_endpoint(struct fid_domain *domain, struct fi_info *info, struct fid_ep **endpoint, void *context) {
  const int result = real_domain_ops.endpoint(domain, info, endpoint, context);
  if (result != 0) return result;
  tagged_ops = real_tagged_ops = *(*endpoint)->tagged;
  tagged_ops.send = send_changed;
  (*endpoint)->tagged = &tagged_ops;
  return 0;
}

static int open_domain(struct fid_fabric *fabric, struct fi_info *info, struct fid_domain **domain, void *context) {
  const int result = real_fabric_ops.domain(fabric, info, domain, context);
  if (result != 0) return result;
  domain_ops = real_domain_ops = *(*domain)->ops;
  domain_ops.endpoint = open_endpoint;
  (*domain)->ops = &domain_ops;
  return 0;
}

// A provider of libfabric may open the fabric of another.
int fi_fabric(struct fi_fabric_attr *attr, struct fid_fabric **fabric, void *context) {
  static int depth;
  static int openings;
  __typeof__(fi_fabric) *real = dlsym(dlopen("libfabric.so.1", RTLD_NOW), "fi_fabric");
  depth++;
  const int result = real(attr, fabric, context);
  if (--depth > 0 || result != 0) return result;
  if (has_fault("aborts")) abort();
  if (has_fault("once") && openings++ > 0) return -FI_EBUSY;
  if (has_fault("keeps") && open("/dev/full", O_RDONLY) < 0) abort();
  if (has_fault("leaks") && open("/dev/null", O_RDONLY) < 0) abort();
  if (!has_fault("changes")) return 0;
  fabric_ops = real_fabric_ops = *(*fabric)->ops;
  fabric_ops.domain = open_domain;
  (*fabric)->ops = &fabric_ops;
  return 0;
}
