#include "wire/runtime.h"

#include <lampause.h>
#include <sched.h>
#include <signal.h>
#include <stdatomic.h>
#include <time.h>

#include "base/settings.h"
#include "site/site.h"
#include "wire/pod.h"
#include "wire/route.h"
#include "wire/verbs_library.h"

enum {
  SPIN_POLLS = 64,  // idle polls before the processor is yielded
  SHORTEST_SLEEP = 20,
  LEAVE_SLEEP = 200,
  OPEN_SLEEP = 2 * MILLISECOND,
  OPEN_POLLS = 150 * SECOND / OPEN_SLEEP,  // the supervisor answers within two minutes
  LEAVE_TICKS = 30 * SECOND / TICK,        // without any link; time in checkpoints does not count
};

static struct {
  pthread_mutex_t lock;
  atomic_bool wanted;  // by a checkpoint, which a polling thread must not starve
  atomic_bool polled;  // by the program, since the thread last looked
  atomic_bool tick_due;
  atomic_uint idle_polls;

  struct list networks;
  bool suspended;  // for a checkpoint: nothing may be opened
  bool forked;     // this is the child of a rank
  uint64_t ticks;
  uint64_t close_at;  // see LAM_FABRIC_CLOSE_MS; 0: not drawn yet
  int start_error;
} runtime = {.lock = PTHREAD_MUTEX_INITIALIZER, .networks = {&runtime.networks, &runtime.networks}};

void runtime_lock(void) {
  while (runtime.wanted) sched_yield();
  pthread_mutex_lock(&runtime.lock);
}

void runtime_unlock(void) { pthread_mutex_unlock(&runtime.lock); }

static void close_wires(void) {
  site_close();
  EACH(at, &runtime.networks) {
    struct network *network = CONTAINER(at, struct network, node);
    network_close(network);
    network->links.endpoint->statistics.closings++;
  }
  verbs_close();
  pod_forget();
  runtime.close_at = 0;
  runtime.tick_due = true;
}

static bool random_closing_due(void) {
  const uint64_t every = settings()->close_every;
  if (every == 0) return false;
  EACH(at, &runtime.networks) {  // a lost answer to BYE would only cost LEAVE_TICKS
    if (CONTAINER(at, struct network, node)->links.endpoint->closing) return false;
  }
  if (runtime.close_at == 0) runtime.close_at = clock_now() + random_number() % (2 * every);
  return clock_now() >= runtime.close_at;
}

static bool progress(void) {
  if (runtime.suspended) return false;
  const bool tick = runtime.tick_due;
  if (tick) {
    if (verbs_needs_reset() || random_closing_due()) close_wires();
    runtime.tick_due = false;
    runtime.ticks++;
  }
  bool worked = verbs_poll();
  worked |= site_progress(tick);
  EACH(at, &runtime.networks) worked |= network_progress(CONTAINER(at, struct network, node), tick);
  return worked;
}

void runtime_progress(void) {
  const unsigned idle = progress() ? 0 : runtime.idle_polls + 1;
  atomic_store_explicit(&runtime.idle_polls, idle, memory_order_relaxed);
  atomic_store_explicit(&runtime.polled, true, memory_order_relaxed);
}

void runtime_idle(void) {
  if (runtime.idle_polls > SPIN_POLLS) sched_yield();
}

// attend is the thread. It keeps off the lock while the program polls, and else sleeps the longer the
// less happens.
static void *attend(void *unused) {
  unsigned pause = TICK;
  for (uint64_t last_tick = 0;;) {
    if (pause > 0) usleep(pause);
    if (clock_now() - last_tick >= TICK) {
      last_tick = clock_now();
      runtime.tick_due = true;
    }
    if (atomic_exchange(&runtime.polled, false)) {
      pause = TICK;
      continue;
    }
    runtime_lock();
    pause = progress() ? 0 : (unsigned)smaller(pause + pause / 2 + SHORTEST_SLEEP, TICK);
    runtime_unlock();
  }
  return unused;
}

static void resume(void) {
  runtime.suspended = false;
  EACH(at, &runtime.networks) {
    struct endpoint *endpoint = CONTAINER(at, struct network, node)->links.endpoint;
    EACH(peer, &endpoint->peers) route_retry_verbs(CONTAINER(peer, struct peer, node));
  }
  progress();
}

// on_checkpoint delivers nothing: what the peers lack is sent again over the next wire.
static int on_checkpoint(int event, void *unused) {
  (void)unused;
  runtime.wanted = true;
  pthread_mutex_lock(&runtime.lock);
  runtime.wanted = false;
  if (event == LAMPAUSE_BEFORE) {
    close_wires();
    runtime.suspended = true;
  } else {
    resume();
  }
  runtime_unlock();
  return 0;
}

void runtime_reconnect(void) {
  runtime_lock();
  close_wires();
  progress();
  runtime_unlock();
}

// in_child lets go of the parent's sockets, which would else stay open during checkpoints.
static void in_child(void) {
  EACH(at, &runtime.networks) {
    network_forked(CONTAINER(at, struct network, node));
    list_remove(at);
  }
  verbs_forked();
  site_forked();
  runtime.forked = true;
  runtime.wanted = false;
  runtime_unlock();
}

// close_at_exit comes before the destructor of the site's library, which the thread must not call any more.
static void close_at_exit(void) {
  struct timespec limit;
  clock_gettime(CLOCK_REALTIME, &limit);
  limit.tv_sec++;  // a signal handler may call exit while its thread has the lock
  if (runtime.forked || pthread_mutex_timedlock(&runtime.lock, &limit) != 0) return;
  site_give_up();
  runtime_unlock();
}

static int start_thread(void) {
  sigset_t all;
  sigset_t before;
  pthread_t thread;
  sigfillset(&all);
  pthread_sigmask(SIG_SETMASK, &all, &before);
  const int error = pthread_create(&thread, NULL, attend, NULL);
  pthread_sigmask(SIG_SETMASK, &before, NULL);
  return error ? error : pthread_detach(thread);
}

static void start(void) {
  if (settings()->rdma) ibv();  // the loader's lock is not to be taken under ours
  int error = lampause_register("the fabric", on_checkpoint, NULL) == 0 ? 0 : errno;
  if (!error) error = pthread_atfork(runtime_lock, runtime_unlock, in_child);
  if (!error && settings()->ofi && atexit(close_at_exit) != 0) error = ENOMEM;
  runtime.start_error = error ? error : start_thread();
}

// await_site has the site's library loaded while MPI waits, as that changes the environment.
static void await_site(void) {
  bool opening = settings()->ofi;
  for (unsigned polls = 0; opening && polls < OPEN_POLLS; polls++) {
    usleep(OPEN_SLEEP);
    runtime_lock();
    runtime.tick_due = true;
    runtime_progress();
    opening = site_opening();
    runtime_unlock();
  }
}

int runtime_join(struct network *network, struct endpoint *endpoint) {
  static pthread_once_t once = PTHREAD_ONCE_INIT;
  lampause_enter();
  pthread_once(&once, start);
  runtime_lock();
  int error = runtime.forked ? ENOTSUP : runtime.start_error;
  if (!error) error = network_create(network, endpoint);
  if (!error) {
    uint64_t incarnation = 0;
    pod_incarnation(&incarnation);  // which also shows the supervisor that MPI uses the fabric
    list_add(&runtime.networks, &network->node);
    site_join(endpoint);
  }
  runtime_unlock();
  lampause_leave();
  if (!error) await_site();
  return error;
}

// linger waits for as long as a peer lives that has not received its messages: not every MPI_Finalize
// has a barrier.
static void linger(struct network *network) {
  enum farewell state = CONNECTED;
  for (uint64_t since = runtime.ticks; runtime.ticks - since < LEAVE_TICKS;) {
    runtime_progress();
    state = network_farewell(network);
    if (state == FINISHED) return;
    if (state == CONNECTED) since = runtime.ticks;
    runtime_unlock();
    if (runtime.idle_polls > 0) usleep(LEAVE_SLEEP);
    runtime_lock();
  }
  if (state == UNDELIVERED && !runtime.suspended) {
    pod_warn(
        "a rank ends with messages for one that has ended or is out of reach; if the job hangs, check the network");
  }
}

void runtime_leave(struct network *network) {
  runtime_lock();
  if (!runtime.forked) {
    endpoint_begin_closing(network->links.endpoint);
    linger(network);
    site_leave(network->links.endpoint);
    list_remove(&network->node);
    network_destroy(network);
    if (list_empty(&runtime.networks)) verbs_close();
  }
  runtime_unlock();
}
