/* The program of lam doctor: three steps that change memory and files and pass messages around a ring.
 * After step N it waits until the file GATES/N exists. Usage: steps [MB] GATES
 * Without MB it needs two ranks. With MB it takes any number, whose memory is that much on each node, and
 * writes the file "shape": ranks, nodes, and the bytes of memory that the first node has. */
#define _DEFAULT_SOURCE
#include <dirent.h>
#include <mpi.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

enum { WORDS = 2 << 20, MESSAGE = 1 << 14, POLL_US = 20000 };

static unsigned long received[MESSAGE];

static void fail(const char *name) {
    perror(name);
    MPI_Abort(MPI_COMM_WORLD, 1);
}

static void put(const char *name, const char *mode, int value) {
    FILE *f = fopen(name, mode);
    if (!f || fprintf(f, "%d\n", value) < 0 || fclose(f) != 0)
        fail(name);
}

static void write_files(int step) {
    int count = 0;
    FILE *f = fopen("count", "r");
    if (f) {
        if (fscanf(f, "%d", &count) != 1)
            count = -1;
        fclose(f);
    }
    put("count", "w", count + 1);
    put("history", "a", step);
}

/* Returns this rank's words of the memory of its node, and writes the shape. */
static long share_node(int rank, int size, long megabytes) {
    int local, neighbours, first, nodes;
    long words;
    MPI_Comm node;
    MPI_Comm_split_type(MPI_COMM_WORLD, MPI_COMM_TYPE_SHARED, rank, MPI_INFO_NULL, &node);
    MPI_Comm_rank(node, &local);
    MPI_Comm_size(node, &neighbours);
    first = local == 0;
    MPI_Allreduce(&first, &nodes, 1, MPI_INT, MPI_SUM, MPI_COMM_WORLD);
    if (rank == 0) {
        FILE *f = fopen("shape", "w");
        if (!f || fprintf(f, "%d %d %ld\n", size, nodes, sysconf(_SC_PHYS_PAGES) * sysconf(_SC_PAGESIZE)) < 0 || fclose(f) != 0)
            fail("shape");
    }
    words = megabytes * 1000000 / neighbours / (long)sizeof(long);
    return words > MESSAGE ? words : MESSAGE;
}

/* What a word of memory holds. A file system cannot compress these. */
static unsigned long word(long i) {
    unsigned long x = (unsigned long)i * 0x9e3779b97f4a7c15UL;
    return (x ^ x >> 32) * 0x9e3779b97f4a7c15UL;
}

/* Only the first rank looks. It opens the directory, or a client of NFS would remember that the gate was missing. */
static void wait_at_gate(int rank, const char *gates, int step) {
    char gate[4096];
    int done;
    MPI_Request barrier;
    snprintf(gate, sizeof gate, "%s/%d", gates, step);
    while (rank == 0 && access(gate, F_OK) != 0) {
        DIR *dir = opendir(gates);
        if (!dir || closedir(dir) != 0)
            fail(gates);
        usleep(POLL_US);
    }
    MPI_Ibarrier(MPI_COMM_WORLD, &barrier);
    while (MPI_Test(&barrier, &done, MPI_STATUS_IGNORE), !done)
        usleep(POLL_US);
}

int main(int argc, char **argv) {
    int rank, size, step;
    long words = WORDS, i;
    unsigned long *memory; /* written once, so that incremental checkpoints leave it out */
    MPI_Init(&argc, &argv);
    MPI_Comm_rank(MPI_COMM_WORLD, &rank);
    MPI_Comm_size(MPI_COMM_WORLD, &size);
    if (argc > 2) {
        words = share_node(rank, size, atol(argv[1]));
    } else if (size != 2) {
        fprintf(stderr, "%d ranks instead of 2: the launcher is not that of this MPI\n", size);
        MPI_Abort(MPI_COMM_WORLD, 1);
    }
    if (!(memory = malloc(words * sizeof *memory)))
        fail("memory");
    for (i = 0; i < words; i++)
        memory[i] = word(i);
    for (step = 1; step <= 3; step++) {
        int wrong, any;
        memory[0]++;
        MPI_Sendrecv(memory, MESSAGE, MPI_UNSIGNED_LONG, (rank + 1) % size, step, received, MESSAGE, MPI_UNSIGNED_LONG,
                     (rank + size - 1) % size, step, MPI_COMM_WORLD, MPI_STATUS_IGNORE);
        wrong = received[0] != (unsigned long)step;
        for (i = 1; i < words; i++)
            wrong |= memory[i] != word(i) || (i < MESSAGE && received[i] != word(i));
        MPI_Allreduce(&wrong, &any, 1, MPI_INT, MPI_MAX, MPI_COMM_WORLD);
        if (rank == 0) {
            write_files(step);
            printf("step %d %s\n", step, any ? "wrong" : "right");
            fflush(stdout);
        }
        wait_at_gate(rank, argv[argc - 1], step);
    }
    MPI_Barrier(MPI_COMM_WORLD);
    usleep(10 * POLL_US); /* MPICH over TCP can hang if a rank finalizes while another is still in a call */
    return MPI_Finalize();
}
