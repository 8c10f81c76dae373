// Corrections of one-sided calls. Each window gets them when its component has made it.
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "openmpi/abi.h"

// A piece and the description of its datatype fit into the 8 KB that osc pt2pt sends at once.
enum { PIECE_ELEMENTS = 256, PIECE_BYTES = 4096 };

static select_call *select_in_pt2pt, *select_in_rdma;
static struct osc_module pt2pt, rdma;  // their own functions

static ptrdiff_t size_of(datatype type) {
  long long size = 0;
  mpi.PMPI_Type_size_x(type, &size);
  return (ptrdiff_t)size;
}

struct buffer {
  const void *address;
  int count;
  datatype type;
};

// A cursor goes through the contiguous parts of a buffer.
struct cursor {
  void *convertor;
  struct iovec part;
};

static struct cursor open_cursor(struct buffer b) {
  struct cursor c = {.convertor = mpi.opal_convertor_create(*mpi.opal_local_arch, 0)};
  mpi.opal_convertor_prepare_for_send(c.convertor, b.type, (size_t)b.count, b.address);
  return c;
}

static void close_cursor(struct cursor *c) {
  for (void (**destruct)(void *) = mpi.opal_convertor_t_class->destructors; *destruct; destruct++) {
    (*destruct)(c->convertor);
  }
  free(c->convertor);
}

// Takes at most that many contiguous bytes, and none at the end.
static struct iovec take(struct cursor *c, size_t most) {
  uint32_t parts = 1;
  size_t size;
  if (c->part.iov_len == 0) mpi.opal_convertor_raw(c->convertor, &c->part, &parts, &size);
  const struct iovec taken = {c->part.iov_base, c->part.iov_len < most ? c->part.iov_len : most};
  c->part = (struct iovec){(char *)taken.iov_base + taken.iov_len, c->part.iov_len - taken.iov_len};
  return taken;
}

// Copies at most that many bytes, and returns their number.
static int take_data(struct cursor *c, char *to, size_t most) {
  size_t size = 0;
  for (struct iovec part; size < most && (part = take(c, most - size)).iov_len > 0; size += part.iov_len) {
    memcpy(to + size, part.iov_base, part.iov_len);
  }
  return (int)size;
}

// Takes elements as a new datatype, whose displacements are their addresses.
static struct buffer take_elements(struct cursor *c, ptrdiff_t count, datatype element) {
  const size_t each = (size_t)size_of(element);
  ptrdiff_t addresses[PIECE_ELEMENTS];
  int lengths[PIECE_ELEMENTS], n = 0;
  for (struct iovec part; count > 0 && (part = take(c, (size_t)count * each)).iov_len >= each; count -= lengths[n++]) {
    addresses[n] = (ptrdiff_t)part.iov_base;
    lengths[n] = (int)(part.iov_len / each);
  }
  datatype type = NULL;
  mpi.PMPI_Type_create_hindexed(n, lengths, addresses, element, &type);
  mpi.PMPI_Type_commit(&type);
  return (struct buffer){NULL, 1, type};
}

// Returns the predefined type of which a derived one consists. It is NULL for pairs with a gap, as MPI_DOUBLE_INT.
static datatype element_of(datatype type) {
  datatype element = mpi.ompi_datatype_get_single_predefined_type_from_args(type);
  ptrdiff_t lower, extent = 0;
  if (!element || element == type) return NULL;
  mpi.PMPI_Type_get_extent(element, &lower, &extent);
  return extent > 0 && extent == size_of(element) ? element : NULL;
}

// Only the first rank of each node says it.
static void tell_of_pieces(void) {
  static _Atomic bool told;
  if (told || !is_first_local_rank()) return;
  told = true;
  (void)fputs(
      "lam: Open MPI 4 gets some long MPI_Accumulate and MPI_Get_accumulate calls with derived datatypes wrong, so "
      "they are sent in pieces, which is slower\n",
      stderr);
}

// A call of MPI_Accumulate, or with a result of MPI_Get_accumulate, or with a request of their counterparts.
struct call {
  struct buffer source, result, target;
  int rank;
  ptrdiff_t place;
  operation op;
  window w;
  request *r;
};

static int issue(struct call c) {
#define SOURCE c.source.address, c.source.count, c.source.type
#define RESULT (void *)c.result.address, c.result.count, c.result.type
#define TARGET c.rank, c.place, c.target.count, c.target.type, c.op, c.w
  if (!c.result.type) return c.r ? pt2pt.raccumulate(SOURCE, TARGET, c.r) : pt2pt.accumulate(SOURCE, TARGET);
  return c.r ? pt2pt.rget_accumulate(SOURCE, RESULT, TARGET, c.r) : pt2pt.get_accumulate(SOURCE, RESULT, TARGET);
}

// What the target does wrong with a derived datatype.
static bool goes_wrong(struct call c) {
  ptrdiff_t lower = 0, extent = 0, data = 0, span = 0;
  mpi.PMPI_Type_get_extent(c.target.type, &lower, &extent);
  mpi.PMPI_Type_get_true_extent(c.target.type, &data, &span);
  // It takes the lower bound for the address of contiguous data. They differ in a row of a subarray.
  const bool misplaces = lower != data && span == size_of(c.target.type);
  // It handles a long description in a callback of the transport, and can wait there for that transport.
  const bool hangs = mpi.ompi_datatype_pack_description_length(c.target.type) > PIECE_BYTES;
  // For a long result it confuses the types of the window and of its own buffer, which it then overruns.
  const bool overruns = c.result.type != NULL;
  return misplaces || hangs || overruns;
}

// Replaces a call that would go wrong by short ones with simple types. MPI promises atomicity only for each element.
static int issue_in_pieces(struct call c) {
  datatype element = element_of(c.target.type);
  if (!element || c.target.count == 0 || size_of(c.target.type) == 0 || !goes_wrong(c)) return issue(c);
  const ptrdiff_t each = size_of(element), all = c.target.count * size_of(c.target.type) / each;
  const ptrdiff_t most = PIECE_BYTES / each < PIECE_ELEMENTS ? PIECE_BYTES / each : PIECE_ELEMENTS;
  const struct buffer none = {.type = element};
  if (all > most) tell_of_pieces();
  struct cursor sources = open_cursor(c.op == mpi.ompi_mpi_op_no_op ? none : c.source);
  struct cursor results = open_cursor(c.result.type ? c.result : none), targets = open_cursor(c.target);
  int error = SUCCESS;
  for (ptrdiff_t left = all; left > 0 && !error; left -= most) {
    const int n = (int)(left < most ? left : most);
    _Alignas(max_align_t) char data[PIECE_BYTES];  // a short call copies it at once
    struct call piece = c;
    piece.source = (struct buffer){data, take_data(&sources, data, (size_t)(n * each)) / (int)each, element};
    piece.target = take_elements(&targets, n, element);
    if (c.result.type) piece.result = take_elements(&results, n, element);
    if (left > most) piece.r = NULL;  // the last has the request, once the others are complete
    if (piece.r && all > most) error = mpi.PMPI_Win_flush_local(c.rank, c.w);
    if (!error) error = issue(piece);
    mpi.PMPI_Type_free(&piece.target.type);
    if (c.result.type) mpi.PMPI_Type_free(&piece.result.type);
  }
  close_cursor(&sources);
  close_cursor(&results);
  close_cursor(&targets);
  return error;
}

static int rget_accumulate(const void *source, int source_count, datatype source_type, void *result, int result_count,
                           datatype result_type, int rank, ptrdiff_t place, int count, datatype type, operation op,
                           window w, request *r) {
  return issue_in_pieces((struct call){{source, source_count, source_type},
                                       {result, result_count, result_type},
                                       {NULL, count, type},
                                       rank,
                                       place,
                                       op,
                                       w,
                                       r});
}

static int get_accumulate(const void *source, int source_count, datatype source_type, void *result, int result_count,
                          datatype result_type, int rank, ptrdiff_t place, int count, datatype type, operation op,
                          window w) {
  return rget_accumulate(source, source_count, source_type, result, result_count, result_type, rank, place, count, type,
                         op, w, NULL);
}

static int raccumulate(const void *source, int source_count, datatype source_type, int rank, ptrdiff_t place, int count,
                       datatype type, operation op, window w, request *r) {
  return rget_accumulate(source, source_count, source_type, NULL, 0, NULL, rank, place, count, type, op, w, r);
}

static int accumulate(const void *source, int source_count, datatype source_type, int rank, ptrdiff_t place, int count,
                      datatype type, operation op, window w) {
  return raccumulate(source, source_count, source_type, rank, place, count, type, op, w, NULL);
}

// An operation whose operand is followed by the value to compare with.
static void swap_if_equal(void *operands, void *target, int *count, datatype *type) {
  const size_t size = (size_t)size_of(*type);
  if (memcmp(target, (char *)operands + size, size) == 0) memcpy(target, operands, size);
}

// In shared memory osc rdma gives this call to a transport that cannot reach the address, and crashes. It does any
// other operation itself, under a lock.
static int compare_and_swap(const void *source, const void *compare, void *result, datatype type, int rank,
                            ptrdiff_t place, window w) {
  const size_t size = (size_t)size_of(type);
  uint64_t operands[2];
  if (size > sizeof *operands) return rdma.compare_and_swap(source, compare, result, type, rank, place, w);
  memcpy(mempcpy(operands, source, size), compare, size);
  operation op = NULL;
  mpi.PMPI_Op_create(swap_if_equal, 0, &op);
  const int error = rdma.get_accumulate(operands, 1, type, result, 1, type, rank, place, 1, type, op, w);
  mpi.PMPI_Op_free(&op);
  return error;
}

static struct window_end *end_of(window w) { return (struct window_end *)((char *)w + mpi.ompi_win_t_class->size) - 1; }

// Checks a window that has no component yet.
static bool is_new_window(window w) {
  return end_of(w)->error_handler == mpi.ompi_mpi_errors_are_fatal && !end_of(w)->module;
}

static int refuse_window(const char *difference) {
  report_difference(difference, "windows are refused");
  return NOT_SUPPORTED;
}

// Whether a member of a module is the component's function of the same name.
#define HAS(module, component, member) \
  is_function((module)->member, "ompi_osc_" #component "_" #member, select_in_##component)

static int select_pt2pt(window w, void **base, size_t size, int unit, void *comm, void *info, int flavor, int *model) {
  if (!is_new_window(w)) return refuse_window("ompi_win_t");
  const int error = select_in_pt2pt(w, base, size, unit, comm, info, flavor, model);
  if (error == NOT_SUPPORTED) {
    (void)fputs(
        "lam: between nodes or with --fabric, Open MPI 4 has no right windows under MPI_THREAD_MULTIPLE. Ask for a "
        "lower level (in mpi4py: export MPI4PY_RC_THREAD_LEVEL=serialized), or use Open MPI 5 or MPICH\n",
        stderr);
  }
  if (error) return error;
  struct osc_module *module = end_of(w)->module;
  if (!module || !HAS(module, pt2pt, accumulate) || !HAS(module, pt2pt, raccumulate) ||
      !HAS(module, pt2pt, get_accumulate) || !HAS(module, pt2pt, rget_accumulate)) {
    return refuse_window("ompi_osc_base_module_t");
  }
  pt2pt = *module;
  module->accumulate = accumulate;
  module->raccumulate = raccumulate;
  module->get_accumulate = get_accumulate;
  module->rget_accumulate = rget_accumulate;
  return SUCCESS;
}

static int select_rdma(window w, void **base, size_t size, int unit, void *comm, void *info, int flavor, int *model) {
  if (!is_new_window(w)) return refuse_window("ompi_win_t");
  const int error = select_in_rdma(w, base, size, unit, comm, info, flavor, model);
  if (error) return error;
  struct osc_module *module = end_of(w)->module;
  if (!module || !HAS(module, rdma, compare_and_swap) || !HAS(module, rdma, get_accumulate)) {
    return refuse_window("ompi_osc_base_module_t");
  }
  rdma = *module;
  module->compare_and_swap = compare_and_swap;
  return SUCCESS;
}

// The functions of a component have no exported names to compare with.
static bool is_osc_component(const struct osc_component *c, const char *name) {
  return is_component(&c->base, "osc", 3, name) && is_in_library_of(c->init, c) && is_in_library_of(c->query, c) &&
         is_in_library_of(c->select, c) && is_in_library_of(c->finalize, c);
}

const char *correct_windows(struct osc_component *with_pt2pt, struct osc_component *with_rdma) {
  if (!is_class(mpi.ompi_win_t_class, sizeof(struct window_end)) || !is_class(mpi.opal_convertor_t_class, 1)) {
    return "opal_class_t";
  }
  if ((with_pt2pt && !is_osc_component(with_pt2pt, "pt2pt")) || (with_rdma && !is_osc_component(with_rdma, "rdma"))) {
    return "ompi_osc_base_component_t";
  }
  if (with_pt2pt) {
    select_in_pt2pt = with_pt2pt->select;
    with_pt2pt->select = select_pt2pt;
  }
  if (with_rdma) {
    select_in_rdma = with_rdma->select;
    with_rdma->select = select_rdma;
  }
  return NULL;
}
