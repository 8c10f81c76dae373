// POSIX message queues: mq_overview(7). They are small, as all of a user's count
// against one limit.
#include "things.h"
#include <errno.h>
#include <mqueue.h>
#include <signal.h>
#include <sys/epoll.h>
#include <sys/stat.h>

static mqd_t make(const char *name, int flags, long room) {
  return mq_open(name, flags | O_CREAT | O_EXCL, 0640, &(struct mq_attr){.mq_maxmsg = room, .mq_msgsize = 16});
}

// The messages of the first state, in the order in which they are received.
static const struct { const char *text; unsigned priority; } messages[] = {{"urgent", 9}, {"one", 2}, {"", 2}, {"three", 2}};

static int fill(mqd_t q) {
  for (int i = 1; i <= 4; i++)
    if (mq_send(q, messages[i % 4].text, strlen(messages[i % 4].text), messages[i % 4].priority)) return 0;
  return 1;
}

static int take(mqd_t q) {
  char text[16];
  return mq_receive(q, text, sizeof text, NULL) >= 0;
}

// filled tells whether q is as fill has left it, and leaves it so.
static int filled(mqd_t q) {
  struct mq_attr a;
  if (mq_getattr(q, &a) || a.mq_maxmsg != 4 || a.mq_msgsize != 16 || a.mq_curmsgs != 4) return 0;
  for (int i = 0; i < 4; i++) {
    char text[17] = {0};
    unsigned priority;
    if (mq_receive(q, text, 16, &priority) < 0 || strcmp(text, messages[i].text) || priority != messages[i].priority) return 0;
  }
  return fill(q);
}

static int closed(const char *name) {
  mqd_t q = make(name, O_RDWR, 4);
  return fill(q) && !mq_close(q);
}

static int named(const char *name) {
  mqd_t q = mq_open(name, O_RDWR);
  int ok = filled(q);
  return !mq_close(q) && ok;
}

static int has(mqd_t q, long flags, long count) {
  struct mq_attr a;
  return !mq_getattr(q, &a) && a.mq_flags == flags && a.mq_curmsgs == count;
}

static int mode_of(mqd_t q) {
  struct stat st;
  return fstat(q, &st) ? -1 : (int)(st.st_mode & 07777);
}

static int notify(mqd_t q) { return !mq_notify(q, &(struct sigevent){.sigev_notify = SIGEV_NONE}); }

static int notifies(mqd_t q) { return notify(q) ? mq_notify(q, NULL) : errno == EBUSY; }

static int ready(int set) { return epoll_wait(set, &(struct epoll_event){0}, 1, 0); }

int main(int argc, char **argv) {
  (void)argc;
  static mqd_t both, writer, gone, heir, replaced, forbidden, polled, since, told;
  static int set;
  struct thing things[] = {
    {"mq_open", FN(first ? fill(both = make("/open", O_RDWR, 4)) && (writer = mq_open("/open", O_WRONLY | O_NONBLOCK)) >= 0
                         : take(both) && !mq_setattr(writer, &(struct mq_attr){0}, NULL)),
     FN(first ? filled(both) && named("/open") && has(both, 0, 4) && has(writer, O_NONBLOCK, 4) && !take(writer) : has(writer, 0, 3))},
    {"closed POSIX message queue", FN(first ? closed("/closed") : !mq_unlink("/closed")), FN(named("/closed") == first)},
    {"deleted queue", FN(first ? fill(gone = make("/gone", O_RDWR, 4)) && !mq_unlink("/gone") && (heir = make("/gone", O_RDWR, 4)) >= 0 : take(gone)),
     FN(filled(gone) == first && has(heir, 0, 0) && mq_open("/gone", O_RDWR | O_CREAT | O_EXCL, 0600, NULL) < 0)},
    {"queue that is made later", FN(first || closed("/later")), FN(named("/later") != first)},
    {"queue that is replaced later", FN(first ? fill(replaced = make("/replaced", O_RDWR, 4)) : !mq_unlink("/replaced") && make("/replaced", O_RDWR, 1) >= 0),
     FN(named("/replaced") == first && filled(replaced))},
    {"queue without permissions", FN((!first || fill(forbidden = make("/forbidden", O_RDWR, 4))) && !fchmod(forbidden, first ? 0 : 0600)),
     FN(filled(forbidden) && mode_of(forbidden) == (first ? 0 : 0600))},
    {"queue in an epoll set", FN(first ? !mq_send(polled = make("/polled", O_RDWR, 1), "x", 1, 0) &&
                                         !epoll_ctl(set = epoll_create1(0), EPOLL_CTL_ADD, polled, &(struct epoll_event){.events = EPOLLIN}) : take(polled)),
     FN(ready(set) == first)},
    {"mq_notify since", FN(first ? (since = make("/since", O_RDWR, 1)) >= 0 : notify(since)), FN(notifies(since) != first)},
    {"mq_notify", FN(!mq_send(told = make("/notifies", O_RDWR, 1), "x", 1, 0) && notify(told)), FN(notifies(told) && has(told, 0, 1)), ALONE},
  };
  return try_things(things, sizeof things / sizeof *things, argv + 1);
}
