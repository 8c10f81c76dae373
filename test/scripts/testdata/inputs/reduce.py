import subprocess

from mpi4py import MPI

world = MPI.COMM_WORLD
before = world.allreduce(world.rank + 1)
subprocess.run(["./task"], check=True)
after = world.allreduce(before * world.rank)
if world.rank == 0:
    print(world.size, before, after)
