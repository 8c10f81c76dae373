#include "wire/shm.h"

#include <errno.h>
#include <fcntl.h>
#include <stdalign.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <unistd.h>

#include "wire/socket.h"

enum {
  RING_SIZE = 64 * KILOBYTE,
  PIECE_SIZE = RING_SIZE / 4,  // so that both sides copy at the same time
  CACHE_LINE = 64,
  SEALS = F_SEAL_SHRINK | F_SEAL_GROW,
};

struct ring {
  alignas(CACHE_LINE) _Atomic uint64_t written;
  alignas(CACHE_LINE) _Atomic uint64_t read;
  alignas(CACHE_LINE) char bytes[RING_SIZE];
};

struct rings {
  struct ring direction[2];
};

struct shm {
  struct wire wire;
  struct rings *rings;
  struct ring *out, *in;
  uint64_t written, read;  // our own copies, which the other side cannot change
  uint64_t seen_read;      // out->read when last looked at: that cache line is the reader's
};

static ssize_t shm_write(struct wire *wire, const struct iovec *parts, size_t count) {
  struct shm *shm = CONTAINER(wire, struct shm, wire);
  if (shm->written - shm->seen_read > RING_SIZE - PIECE_SIZE) {
    shm->seen_read = atomic_load_explicit(&shm->out->read, memory_order_acquire);
  }
  const uint64_t used = shm->written - shm->seen_read;
  if (used > RING_SIZE) return WIRE_BROKEN;
  const size_t at = shm->written % RING_SIZE;
  const size_t room = smaller(PIECE_SIZE, smaller(RING_SIZE - used, RING_SIZE - at));
  if (room == 0) return 0;
  const size_t size = gather(shm->out->bytes + at, room, parts, count);
  shm->written += size;
  atomic_store_explicit(&shm->out->written, shm->written, memory_order_release);
  return (ssize_t)size;
}

static ssize_t shm_read(struct wire *wire, void *to, size_t room) {
  struct shm *shm = CONTAINER(wire, struct shm, wire);
  size_t done = 0;
  while (done < room) {
    const uint64_t unread = atomic_load_explicit(&shm->in->written, memory_order_acquire) - shm->read;
    if (unread > RING_SIZE) return WIRE_BROKEN;
    if (unread == 0) break;
    const size_t at = shm->read % RING_SIZE;
    const size_t size = smaller(smaller(PIECE_SIZE, room - done), smaller(unread, RING_SIZE - at));
    memcpy((char *)to + done, shm->in->bytes + at, size);
    done += size;
    shm->read += size;
    atomic_store_explicit(&shm->in->read, shm->read, memory_order_release);
  }
  return (ssize_t)done;
}

static void shm_close(struct wire *wire) {
  struct shm *shm = CONTAINER(wire, struct shm, wire);
  munmap(shm->rings, sizeof *shm->rings);
  free(shm);
}

static struct wire *map_rings(int fd, int out, int in) {
  const int flags = fd < 0 ? MAP_PRIVATE | MAP_ANONYMOUS : MAP_SHARED;
  struct rings *rings = mmap(NULL, sizeof *rings, PROT_READ | PROT_WRITE, flags, fd, 0);
  if (rings == MAP_FAILED) return NULL;
  if (fd >= 0) madvise(rings, sizeof *rings, MADV_DONTFORK);
  struct shm *shm = allocate(sizeof *shm, 0);
  shm->wire = (struct wire){.kind = WIRE_SHM, .write = shm_write, .read = shm_read, .close = shm_close};
  shm->rings = rings;
  shm->out = &rings->direction[out];
  shm->in = &rings->direction[in];
  return &shm->wire;
}

struct wire *shm_create(int *fd) {
  *fd = memfd_create("fabric-rings", MFD_CLOEXEC | MFD_ALLOW_SEALING);
  if (*fd < 0 || ftruncate(*fd, sizeof(struct rings)) != 0 || fcntl(*fd, F_ADD_SEALS, SEALS) != 0) return NULL;
  return map_rings(*fd, 0, 1);
}

struct wire *shm_join(int fd) {
  struct stat status;
  const int seals = fcntl(fd, F_GET_SEALS);
  if (seals < 0 || fstat(fd, &status) != 0) return NULL;
  if ((seals & SEALS) != SEALS || status.st_size != sizeof(struct rings)) {
    errno = EINVAL;
    return NULL;
  }
  return map_rings(fd, 1, 0);
}

struct wire *shm_loop(void) {
  return map_rings(-1, 0, 0);
}
