# heat.py STEPS: a field that spreads over the ranks, with mpi4py.
import sys
import time

from mpi4py import MPI

world = MPI.COMM_WORLD
rank, size = world.rank, world.size
field = [float((rank + 1) * i % 17) for i in range(2000)]
for step in range(int(sys.argv[1])):
    left = world.sendrecv(field[-1], (rank + 1) % size, 0, None, (rank - 1) % size, 0)
    field = [left] + [(a + 2 * b + c) / 4 for a, b, c in zip(field, field[1:], field[2:])] + [field[-1]]
    time.sleep(0.01)
    if step % 10 == 9:
        total = world.allreduce(sum(field))
        if rank == 0:
            print(step, repr(total), flush=True)
