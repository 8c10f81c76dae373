/* The program of lam doctor, for two ranks: three steps that change memory and files and pass messages.
 * After step N it waits until the file GATES/N exists. Usage: steps GATES */
#define _DEFAULT_SOURCE
#include <mpi.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

enum { WORDS = 2 << 20, MESSAGE = 1 << 14 };

/* Written once, so that incremental checkpoints leave it out. */
static long memory[WORDS], received[MESSAGE];

static void put(const char *name, const char *mode, int value) {
    FILE *f = fopen(name, mode);
    if (!f || fprintf(f, "%d\n", value) < 0 || fclose(f) != 0) {
        perror(name);
        MPI_Abort(MPI_COMM_WORLD, 1);
    }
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

int main(int argc, char **argv) {
    int rank, size, step, i;
    MPI_Init(&argc, &argv);
    MPI_Comm_rank(MPI_COMM_WORLD, &rank);
    MPI_Comm_size(MPI_COMM_WORLD, &size);
    if (size != 2) {
        fprintf(stderr, "%d ranks instead of 2: the launcher is not that of this MPI\n", size);
        MPI_Abort(MPI_COMM_WORLD, 1);
    }
    for (i = 0; i < WORDS; i++)
        memory[i] = i;
    for (step = 1; step <= 3; step++) {
        char gate[4096];
        int wrong, any;
        memory[0]++;
        MPI_Sendrecv(memory, MESSAGE, MPI_LONG, 1 - rank, step, received, MESSAGE, MPI_LONG, 1 - rank, step,
                     MPI_COMM_WORLD, MPI_STATUS_IGNORE);
        wrong = received[0] != step;
        for (i = 1; i < WORDS; i++)
            wrong |= memory[i] != i || (i < MESSAGE && received[i] != i);
        MPI_Allreduce(&wrong, &any, 1, MPI_INT, MPI_MAX, MPI_COMM_WORLD);
        if (rank == 0) {
            write_files(step);
            printf("step %d %s\n", step, any ? "wrong" : "right");
            fflush(stdout);
        }
        snprintf(gate, sizeof gate, "%s/%d", argv[1], step);
        while (access(gate, F_OK) != 0)
            usleep(20000);
    }
    return MPI_Finalize();
}
