// Requests to the supervisor of the rank's pod. Each takes a socket, so none is made during a checkpoint.
#pragma once

#include "base/base.h"

// pod_request returns the socket on which it has sent a line, or -1.
int pod_request(const char *line);

// pod_incarnation tells the job's incarnation, which is 0 without lampause; false if there is no answer.
bool pod_incarnation(uint64_t *incarnation);

// pod_forget makes pod_incarnation ask again.
void pod_forget(void);

// pod_warn tells the user: through mpirun, else on standard error.
void pod_warn(const char *format, ...) __attribute__((format(printf, 1, 2)));
