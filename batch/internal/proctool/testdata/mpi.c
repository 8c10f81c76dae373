// mpi: ranks pass numbers round, short and long messages, and print what came of
// it.
#include "fixture.h"
#include <mpi.h>

int main(int argc, char **argv) {
  static uint64_t out[1 << 15], in[1 << 15];
  int size, rank;
  uint64_t sum, all;
  MPI_Init(&argc, &argv);
  MPI_Comm_size(MPI_COMM_WORLD, &size);
  MPI_Comm_rank(MPI_COMM_WORLD, &rank);
  sum = rank + 1;
  for (int n = 0; n < 12; n++) {
    for (int k = 1; k <= 1 << 15; k <<= 5) {
      for (int i = 0; i < k; i++) out[i] = sum = sum * 6364136223846793005u + 1;
      MPI_Sendrecv(out, k, MPI_UINT64_T, (rank + 1) % size, n, in, k, MPI_UINT64_T, (rank + size - 1) % size, n,
                   MPI_COMM_WORLD, MPI_STATUS_IGNORE);
      for (int i = 0; i < k; i++) sum = sum * 31 + in[i];
    }
    MPI_Allreduce(&sum, &all, 1, MPI_UINT64_T, MPI_SUM, MPI_COMM_WORLD);
    sum += all * n + rank;
    if (rank == 0) {
      printf("sum %016llx\n", (unsigned long long)sum);
      step(n);
    } else {
      pause_ms(10);
    }
  }
  gate();
  MPI_Allreduce(&sum, &all, 1, MPI_UINT64_T, MPI_SUM, MPI_COMM_WORLD);
  if (rank == 0) printf("%d ranks: %016llx\n", size, (unsigned long long)all);
  return MPI_Finalize();
}
