// What this component needs of Open MPI 4's binary interface, which all its releases share. Handles are pointers.
// Each structure is checked against the loaded library before it is written.
#pragma once

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <sys/uio.h>

typedef struct datatype *datatype;
typedef struct window *window;
typedef struct request *request;
typedef struct operation *operation;

enum { SUCCESS = 0, NOT_SUPPORTED = -8, NOT_AVAILABLE = -16, SEND_BUFFERED = 2 };

// opal_class_t. The layout of objects depends on how Open MPI was configured, but only before their own members.
struct object_class {
  void *name, *parent, *construct, *destruct;
  int initialized, depth;
  void (**constructors)(void *), (**destructors)(void *);
  size_t size;
};

// mca_base_component_t and mca_base_component_data_t.
struct component {
  int mca_version[3];
  char project[16];
  int project_version[3];
  char framework[32];
  int framework_version[3];
  char name[64];
  int version[3];
  int (*open)(void);
  void *close, *query, *register_parameters;
  char flags[32], data[36];
};

struct hook_component {
  struct component base;
  void *earlier[8];
  void (*after_init)(void);
  void *later[3];
};

typedef int select_call(window, void **base, size_t size, int unit, void *comm, void *info, int flavor, int *model);

struct osc_component {
  struct component base;
  void *init, *query;
  select_call *select;
  void *finalize;
};

// The beginning of ompi_osc_base_module_t, of which each window has its own.
struct osc_module {
  void *shared_query, *attach, *detach, *free, *put, *get;
  int (*accumulate)(const void *, int, datatype, int rank, ptrdiff_t, int, datatype, operation, window);
  int (*compare_and_swap)(const void *, const void *, void *, datatype, int rank, ptrdiff_t, window);
  int (*fetch_and_op)(const void *, void *, datatype, int rank, ptrdiff_t, operation, window);
  int (*get_accumulate)(const void *, int, datatype, void *, int, datatype, int rank, ptrdiff_t, int, datatype,
                        operation, window);
  void *rput, *rget;
  int (*raccumulate)(const void *, int, datatype, int rank, ptrdiff_t, int, datatype, operation, window, request *);
  int (*rget_accumulate)(const void *, int, datatype, void *, int, datatype, int rank, ptrdiff_t, int, datatype,
                         operation, window, request *);
};

// The end of ompi_win_t.
struct window_end {
  void *error_handler;
  int error_handler_type;
  struct osc_module *module;
  int32_t accumulate_order;
};

// The end of ompi_request_t, and what follows it in a request of pml ob1.
struct request_end {
  int (*start)(size_t count, request *);
  void *free, *cancel, *callback, *callback_data, *object;
  volatile int32_t sent, freed;
  int kind;
  void *comm;
  datatype type;
};

// The beginning of mca_pml_base_module_t.
struct pml_module {
  void *earlier[9];
  int (*send_init)(const void *, size_t, datatype, int rank, int tag, int mode, void *comm, request *);
  void *later[4];
  int (*start)(size_t count, request *);
};

// The library may have been loaded with RTLD_LOCAL, as by Python, so its symbols are looked up by name.
#define FUNCTIONS(X)                                                                             \
  X(PMPI_Op_create, int, (void (*)(void *, void *, int *, datatype *), int, operation *))        \
  X(PMPI_Op_free, int, (operation *))                                                            \
  X(PMPI_Request_free, int, (request *))                                                         \
  X(PMPI_Type_commit, int, (datatype *))                                                         \
  X(PMPI_Type_create_hindexed, int, (int, const int *, const ptrdiff_t *, datatype, datatype *)) \
  X(PMPI_Type_free, int, (datatype *))                                                           \
  X(PMPI_Type_get_extent, int, (datatype, ptrdiff_t *, ptrdiff_t *))                             \
  X(PMPI_Type_get_true_extent, int, (datatype, ptrdiff_t *, ptrdiff_t *))                        \
  X(PMPI_Type_size_x, int, (datatype, long long *))                                              \
  X(PMPI_Win_flush_local, int, (int, window))                                                    \
  X(ompi_datatype_get_single_predefined_type_from_args, datatype, (datatype))                    \
  X(ompi_datatype_pack_description_length, size_t, (datatype))                                   \
  X(opal_convertor_create, void *, (int32_t, int32_t))                                           \
  X(opal_convertor_prepare_for_send, int32_t, (void *, datatype, size_t, const void *))          \
  X(opal_convertor_raw, int32_t, (void *, struct iovec *, uint32_t *, size_t *))

#define VARIABLES(X)                                   \
  X(mca_pml, struct pml_module)                        \
  X(mca_pml_base_selected_component, struct component) \
  X(ompi_mpi_errors_are_fatal, void)                   \
  X(ompi_mpi_op_no_op, struct operation)               \
  X(ompi_request_t_class, struct object_class)         \
  X(ompi_win_t_class, struct object_class)             \
  X(opal_convertor_t_class, struct object_class)       \
  X(opal_local_arch, int32_t)

#define FUNCTION(name, result, parameters) result(*name) parameters;  // NOLINT(bugprone-macro-parentheses)
#define VARIABLE(name, type) type *name;                              // NOLINT(bugprone-macro-parentheses)
struct library {
  FUNCTIONS(FUNCTION)
  VARIABLES(VARIABLE)
};
extern struct library mpi;

void *find_symbol(const char *name);

// These put the corrections in place, after MPI_Init, and return NULL. If a structure differs, they change nothing
// and return its name. Either component may be NULL.
const char *correct_windows(struct osc_component *pt2pt, struct osc_component *rdma);
const char *correct_buffered_sends(void);

bool is_in_library_of(const void *address, const void *known);
// If a build hides the name, any address in the component's library passes.
bool is_function(const void *address, const char *name, const void *component);
bool is_component(const struct component *c, const char *framework, int version, const char *name);
bool is_class(const struct object_class *c, size_t least_size);

bool is_first_local_rank(void);
void report_difference(const char *what, const char *consequence);
