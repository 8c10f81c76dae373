// Prints which of the calls that the component touches succeed.
#include <mpi.h>
#include <stdio.h>

int main(void) {
  int value = 0, *memory;
  MPI_Win window;
  MPI_Request request;
  MPI_Init(NULL, NULL);
  MPI_Comm_set_errhandler(MPI_COMM_WORLD, MPI_ERRORS_RETURN);
  if (!MPI_Win_allocate(sizeof value, 1, MPI_INFO_NULL, MPI_COMM_WORLD, &memory, &window) && !MPI_Win_free(&window)) {
    printf("window ");
  }
  if (!MPI_Bsend_init(&value, 1, MPI_INT, 0, 0, MPI_COMM_WORLD, &request) && !MPI_Request_free(&request)) printf("bsend ");
  if (!MPI_Send_init(&value, 1, MPI_INT, 0, 0, MPI_COMM_WORLD, &request) && !MPI_Request_free(&request)) printf("send");
  return MPI_Finalize();
}
