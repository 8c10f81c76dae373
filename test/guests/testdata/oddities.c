// oddities GATE: has a thread, a child, a heap and a context of io_setup while it waits for the file GATE. Then it uses them.
#define _GNU_SOURCE
#include <pthread.h>
#include <stdio.h>
#include <string.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <unistd.h>

// await returns NULL if the caller has kept its id.
static void *await(void *gate) {
  int id = gettid();
  while (access(gate, F_OK)) usleep(20000);
  return gettid() == id ? NULL : gate;
}

int main(int argc, char **argv) {
  unsigned long context = 0;
  pthread_t thread;
  void *changed;
  int status;
  if (argc != 2) return 64;
  if (!fork()) return await(argv[1]) != NULL;
  if (syscall(SYS_io_setup, 8, &context) || pthread_create(&thread, NULL, await, argv[1])) return 1;
  dprintf(1, "begin\n");
  char *heap = strcpy(sbrk(4096), "end");
  if (pthread_join(thread, &changed) || changed || wait(&status) < 0 || status) return 2;
  if (sbrk(4096) != heap + 4096 || syscall(SYS_io_destroy, context)) return 3;
  puts(heap);
}
