// A program with a licence: a connection to a server outside, which it gives back before a
// checkpoint and takes again after it. No step is done without.
#include "../../../../include/lampause.h"
#include "fixture.h"
#include <arpa/inet.h>

static struct sockaddr_in server;
static int held = -1;

static int take(void) {
  held = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
  return held < 0 || connect(held, (struct sockaddr *)&server, sizeof server);
}

static int licence(int event, void *arg) {
  (void)arg;
  if (event != LAMPAUSE_BEFORE) return take();
  return close(held);
}

int main(int argc, char **argv) {
  need(argc == 2);
  server.sin_family = AF_INET;
  server.sin_port = htons(atoi(argv[1]));
  server.sin_addr.s_addr = htonl(INADDR_LOOPBACK);
  need(take() == 0 && lampause_register("licence", licence, NULL) == 0);
  for (int s = 0; s < 12; s++) {
    unsigned char said = s, heard = 0;
    lampause_enter();
    need(write(held, &said, 1) == 1 && read(held, &heard, 1) == 1 && heard == s);
    lampause_leave();
    step(s);
  }
  gate();
  printf("fine\n");
  return 0;
}
