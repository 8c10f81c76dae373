// update FILE...: writes small records to files that it has opened for update, as Fortran and HDF5 do. It stops
// before each round. Each round writes another letter to other blocks.
#define _GNU_SOURCE
#include <fcntl.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#define need(what) \
  if (!(what)) printf("line %d: %s: %m\n", __LINE__, #what), exit(9)

enum { BLOCK = 64 << 10, RECORDS = 250 };

int main(int argc, char **argv) {
  int fd[8];
  char record[64];
  for (int i = 1; i < argc; i++) need((fd[i] = open(argv[i], O_RDWR | O_CREAT, 0644)) >= 0);
  for (int round = 0;; round++) {
    raise(SIGSTOP);
    memset(record, 'a' + round, sizeof record);
    for (int i = 1; i < argc; i++) {
      need(lseek(fd[i], (round + 2) * BLOCK - 4000, SEEK_SET) > 0); // into the next block
      for (int n = 0; n < RECORDS; n++) need(write(fd[i], record, sizeof record) == sizeof record);
      for (int n = 0; n < RECORDS; n++) need(pwrite(fd[i], record, sizeof record, (80 + round) * BLOCK - 4000 + n * 64) == sizeof record);
    }
    // One number leads to another file in the next round.
    int spare = open(argv[1], O_RDWR);
    need(spare >= 0 && dup2(fd[argc - 1], fd[1]) == fd[1] && dup2(spare, fd[argc - 1]) == fd[argc - 1] && close(spare) == 0);
    spare = fd[1], fd[1] = fd[argc - 1], fd[argc - 1] = spare;
  }
}
