// rounds GATE: the ranks sum up numbers, print the sums and write them to files. After rounds 3 and 6 they wait for
// the files GATE3 and GATE6.
#include <fcntl.h>
#include <mpi.h>
#include <stdio.h>
#include <unistd.h>

int main(int argc, char **argv) {
  int rank;
  char name[4096];
  MPI_Init(&argc, &argv);
  MPI_Comm_rank(MPI_COMM_WORLD, &rank);
  sprintf(name, "state%d", rank);
  int state = open(name, O_RDWR | O_CREAT, 0644);
  for (int round = 1; round <= 9; round++) {
    long own = rank, sum;
    if (pread(state, &own, sizeof own, 0) < 0) return 1;
    MPI_Allreduce(&own, &sum, 1, MPI_LONG, MPI_SUM, MPI_COMM_WORLD);
    own += sum * round;
    if (pwrite(state, &own, sizeof own, 0) < 0) return 1;
    sprintf(name, "log%d", rank);
    FILE *log = fopen(name, "a");
    fprintf(log, "%ld\n", own);
    fclose(log);
    MPI_Barrier(MPI_COMM_WORLD);
    if (!rank) dprintf(1, "round %d: %ld\n", round, sum);
    sprintf(name, "%s%d", argv[1], round);
    while ((round == 3 || round == 6) && access(name, F_OK)) usleep(100000);
  }
  return MPI_Finalize();
}
