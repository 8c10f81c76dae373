/* An MPI program that waits for the test at the gate argv[1], as work.sh does. Its output and files show how
 * many ranks and hosts it had, and whether all ranks got the script's variables. */
#include <mpi.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum { MOST = 64, NAME = 64 };

static int is_open(const char *gate) {
  char path[4096];
  snprintf(path, sizeof path, "%s/at%s", getenv("GATES"), gate);
  FILE *at = fopen(path, "a");
  if (at) fclose(at);
  snprintf(path, sizeof path, "%s/open%s", getenv("GATES"), gate);
  return access(path, F_OK) == 0;
}

int main(int argc, char **argv) {
  int rank, size, open = 0, token = 0, hosts = 0;
  char own[NAME] = "", all[MOST][NAME], path[NAME];
  MPI_Init(&argc, &argv);
  MPI_Comm_rank(MPI_COMM_WORLD, &rank);
  MPI_Comm_size(MPI_COMM_WORLD, &size);
  snprintf(path, sizeof path, "rank%d.log", rank);
  FILE *log = fopen(path, "a");
  if (!log || argc < 2 || size > MOST) MPI_Abort(MPI_COMM_WORLD, 2);
  const char *from_script = getenv("FROM_SCRIPT");
  fprintf(log, "before %s with %s\n", argv[1], from_script ? from_script : "nothing");
  fflush(log);
  while (!open) {
    usleep(200000);
    open = rank == 0 && is_open(argv[1]);
    MPI_Bcast(&open, 1, MPI_INT, 0, MPI_COMM_WORLD);
  }
  MPI_Sendrecv(&rank, 1, MPI_INT, (rank + 1) % size, 0, &token, 1, MPI_INT, (rank + size - 1) % size, 0, MPI_COMM_WORLD, MPI_STATUS_IGNORE);
  fprintf(log, "after %s with token %d\n", argv[1], token);
  fclose(log);
  gethostname(own, sizeof own - 1);
  /* All pairs talk: over TCP, MPI_Finalize of MPICH 4.0 can hang on those that have not. */
  for (int i = 0; i < size; i++) {
    int to = (rank + i) % size, from = (rank + size - i) % size;
    MPI_Sendrecv(own, NAME, MPI_CHAR, to, 1, all[from], NAME, MPI_CHAR, from, 1, MPI_COMM_WORLD, MPI_STATUS_IGNORE);
  }
  for (int i = 0; rank == 0 && i < size; i++) {
    int first = 0;
    while (strcmp(all[first], all[i]) != 0) first++;
    hosts += first == i;
  }
  if (rank == 0) printf("gate %s: %d ranks on %d hosts\n", argv[1], size, hosts);
  fflush(stdout);
  usleep(300000);
  return MPI_Finalize();
}
