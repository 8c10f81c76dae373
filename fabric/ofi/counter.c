// fi_cntr(3).
#include <stdlib.h>

#include "ofi/ofi.h"

static struct counter *counter_of(struct fid_cntr *fid) { return &CONTAINER(fid, struct ofi_counter, fid)->counter; }

static struct counter current(struct fid_cntr *fid) {
  runtime_lock();
  runtime_progress();
  const struct counter counter = *counter_of(fid);
  runtime_unlock();
  return counter;
}

static uint64_t counter_read(struct fid_cntr *fid) { return current(fid).successes; }
static uint64_t counter_read_errors(struct fid_cntr *fid) { return current(fid).errors; }

static int counter_add(struct fid_cntr *fid, uint64_t value) {
  runtime_lock();
  counter_of(fid)->successes += value;
  runtime_unlock();
  return 0;
}

static int counter_set(struct fid_cntr *fid, uint64_t value) {
  runtime_lock();
  counter_of(fid)->successes = value;
  runtime_unlock();
  return 0;
}

static int counter_wait(struct fid_cntr *fid, uint64_t threshold, int timeout) {
  for (const uint64_t began = clock_now();; runtime_idle()) {
    const struct counter counter = current(fid);
    if (counter.successes >= threshold) return 0;
    if (counter.errors > 0) return -FI_EAVAIL;
    if (expired(began, timeout)) return -FI_ETIMEDOUT;
  }
}

static int counter_close(struct fid *fid) {
  struct ofi_counter *counter = CONTAINER(fid, struct ofi_counter, fid.fid);
  if (in_use(&counter->users)) return -FI_EBUSY;
  free(counter);
  return 0;
}

int counter_open(struct fid_domain *domain, struct fi_cntr_attr *attr, struct fid_cntr **result, void *context) {
  static struct fi_ops object = OBJECT_OPS(counter_close);
  static struct fi_ops_cntr ops = {
      .size = sizeof ops,
      .read = counter_read,
      .readerr = counter_read_errors,
      .add = counter_add,
      .set = counter_set,
      .wait = counter_wait,
      .adderr = NOT_OFFERED,
      .seterr = NOT_OFFERED,
  };
  if (attr->events != FI_CNTR_EVENTS_COMP || attr->wait_obj > FI_WAIT_UNSPEC) return -FI_ENOSYS;
  struct ofi_counter *counter = allocate(sizeof *counter, 0);
  counter->fid = (struct fid_cntr){.fid = {FI_CLASS_CNTR, context, &object}, .ops = &ops};
  *result = &counter->fid;
  return 0;
}
