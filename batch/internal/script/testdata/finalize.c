// Two ranks meet outside of MPI before they finalize. Under hydra and over TCP, also without lampause, MPICH 4.0 hangs
// if one finalizes while the other is still in its last call (mpi/pmi/doc.go).
#include <fcntl.h>
#include <mpi.h>
#include <unistd.h>

int MPI_Finalize(void) {
  int fd = open("finalizing", O_WRONLY | O_APPEND | O_CREAT, 0600);
  if (write(fd, "x", 1) != 1) return MPI_ERR_OTHER;
  while (lseek(fd, 0, SEEK_END) % 2) usleep(1000);
  close(fd);
  return PMPI_Finalize();
}
