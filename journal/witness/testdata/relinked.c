// Opens a file for update, leaves it only another name, and changes it when it is continued.
#include <fcntl.h>
#include <signal.h>
#include <unistd.h>

int main(void) {
  int fd = open("first", O_RDWR | O_CREAT, 0644);
  if (write(fd, "old", 3) != 3 || link("first", "second") || unlink("first")) return 1;
  raise(SIGSTOP);
  return pwrite(fd, "newer", 5, 0) != 5;
}
