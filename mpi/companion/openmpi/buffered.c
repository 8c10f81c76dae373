// Once a long request of MPI_Bsend_init has run, pml ob1 keeps sending the old copy from the attached buffer.
// It does replace a request that is still under way by a new one. Here it is made to do so at every start.
#include <stdbool.h>
#include <string.h>

#include "openmpi/abi.h"

static struct pml_module ob1;

static struct request_end *end_of(request r) {
  return (struct request_end *)((char *)r + mpi.ompi_request_t_class->size - offsetof(struct request_end, sent));
}

static int start(size_t count, request *requests) {
  int error = SUCCESS;
  for (size_t i = 0; i < count && !error; i++) {
    request old = requests[i];
    const bool sent = end_of(old)->sent;
    if (sent) end_of(old)->sent = false;
    error = ob1.start(1, &requests[i]);
    end_of(requests[i])->start = start;
    if (!sent) continue;  // ob1 frees it when it is
    end_of(old)->sent = true;
    end_of(old)->freed = false;
    if (old != requests[i]) mpi.PMPI_Request_free(&old);
  }
  return error;
}

// Checks the members around those that are written, in a request that send_init has just made.
static bool is_new_request(const struct request_end *end, const void *comm, datatype type) {
  return (end->start == ob1.start || end->start == start) && end->object == comm && end->sent == 1 && !end->freed &&
         end->comm == comm && end->type == type;
}

// ob1 uses freed requests again, and leaves their start function as it is.
static int send_init(const void *buffer, size_t count, datatype type, int rank, int tag, int mode, void *comm,
                     request *r) {
  const int error = ob1.send_init(buffer, count, type, rank, tag, mode, comm, r);
  if (error) return error;
  if (is_new_request(end_of(*r), comm, type)) {
    end_of(*r)->start = mode == SEND_BUFFERED ? start : ob1.start;
  } else if (mode == SEND_BUFFERED) {
    report_difference("ompi_request_t", "MPI_Bsend_init is refused");
    mpi.PMPI_Request_free(r);
    return NOT_SUPPORTED;
  }
  return SUCCESS;
}

const char *correct_buffered_sends(void) {
  if (strcmp(mpi.mca_pml_base_selected_component->name, "ob1") != 0) return NULL;
  const void *component = find_symbol("mca_pml_ob1_component");
  if (!is_class(mpi.ompi_request_t_class, offsetof(struct request_end, sent))) return "opal_class_t";
  if (!is_function(mpi.mca_pml->send_init, "mca_pml_ob1_isend_init", component) ||
      !is_function(mpi.mca_pml->start, "mca_pml_ob1_start", component)) {
    return "mca_pml_base_module_t";
  }
  ob1 = *mpi.mca_pml;
  mpi.mca_pml->send_init = send_init;
  return NULL;
}
