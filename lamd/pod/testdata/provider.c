/* Stands in for the library of --fabric, with a page of lampause.h of its own. After each event it
 * prints VERSION, the event and the incarnation. Between checkpoints it holds a descriptor that no
 * checkpoint accepts. */
#include <lampause.h>
#include <stdio.h>

static int device;

static void request(const char *line, char *answer) {
  struct sockaddr_un to = {.sun_family = AF_UNIX};
  const char *name = getenv("LAM_FABRIC_POD");
  const int fd = socket(AF_UNIX, SOCK_STREAM, 0);
  strcpy(to.sun_path + 1, name + 1);
  if (connect(fd, (struct sockaddr *)&to, sizeof to.sun_family + strlen(name)) || write(fd, line, strlen(line)) < 0) abort();
  if (answer && read(fd, answer, 31) <= 0) abort();
  close(fd);
}

static int attend(int event, void *arg) {
  char incarnation[32] = "";
  (void)arg;
  if (event == LAMPAUSE_BEFORE) return close(device);
  device = (int)syscall(SYS_fanotify_init, 0x200 /* FAN_REPORT_FID */, O_RDONLY);
  if (device < 0) device = open("/dev/null", O_RDONLY);
  request("incarnation\n", incarnation);
  dprintf(1, "provider %d: event %d, incarnation %s", VERSION, event, incarnation);
  return 0;
}

__attribute__((constructor)) static void begin(void) {
  request("warn no link\n", NULL);
  attend(0, NULL);
  lampause_register("provider", attend, NULL);
}
