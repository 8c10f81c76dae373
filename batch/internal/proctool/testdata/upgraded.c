// Libraries that were replaced while the program runs: private mappings of files
// that nobody can open any more, with pages of the file and pages of its own.
#include "fixture.h"
#include <fcntl.h>
#include <string.h>
#include <sys/mman.h>

enum { PAGE = 4096, SIZE = 5 * PAGE + 100 };

static void fill(int fd, int version) {
  static char text[SIZE];
  for (int i = 0; i < SIZE; i++) text[i] = (char)('a' + (i / PAGE + version) % 26);
  need(fd >= 0 && write(fd, text, SIZE) == SIZE);
}

static void put(const char *path, int version) {
  int fd = open("lib.new", O_WRONLY | O_CREAT | O_TRUNC, 0755);
  fill(fd, version);
  need(!close(fd) && !rename("lib.new", path));
}

static char *map(int fd, int prot) { // longer than the file
  char *p = mmap(0, 8 * PAGE, prot, MAP_PRIVATE, fd, 0);
  need(p != MAP_FAILED && !close(fd));
  return p;
}

int main(void) {
  put("lib", 0);
  char *code = map(open("lib", O_RDONLY), PROT_READ | PROT_EXEC);
  char *data = map(open("lib", O_RDONLY), PROT_READ | PROT_WRITE);
  char *hidden = map(open("lib", O_RDONLY), PROT_READ);
  need(!mprotect(hidden, 2 * PAGE, PROT_NONE));
  memset(data + PAGE, 'A', PAGE);
  put("lib", 7);
  for (int s = 0; s < 12; s++) {
    data[2 * PAGE + s] = (char)('A' + s);
    int fd = open(".", O_TMPFILE | O_RDWR, 0600); // never had a name: a rollback takes back no renaming
    fill(fd, 7 + s);
    char *passing = map(fd, PROT_READ | PROT_WRITE); // gone after this step
    step(s);
    for (int i = 0; i < 5; i++) {
      need(code[i * PAGE] == 'a' + i && passing[i * PAGE] == 'a' + (i + 7 + s) % 26);
      need(data[i * PAGE + 50] == (i == 1 ? 'A' : 'a' + i));
    }
    for (int i = 0; i <= s; i++) need(data[2 * PAGE + i] == 'A' + i);
    need(hidden[3 * PAGE] == 'd' && code[5 * PAGE + 99] == 'f' && code[5 * PAGE + 100] == 0);
    need(!munmap(passing, 8 * PAGE));
  }
  need(!mprotect(hidden, 2 * PAGE, PROT_READ) && hidden[PAGE] == 'b');
  gate();
  printf("fine\n");
  return 0;
}
