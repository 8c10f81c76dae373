# store.py STEPS [PAUSE]: processes that know each other's host by name and compute together
# through an event loop in the first of them, as those of torchrun and Dask do.
import asyncio
import os
import socket
import sys

RANK, SIZE, STEPS = int(os.environ["PMI_RANK"]), int(os.environ["PMI_SIZE"]), int(sys.argv[1])
PAUSE = float(sys.argv[2]) if len(sys.argv) > 2 else 0.01
FIRST = socket.gethostname().rsplit("-p", 1)[0] + "-p0" if "-p" in socket.gethostname() else "localhost"


async def serve():
    """Answers every step of the workers with the sum of what they brought."""
    come, done = asyncio.Queue(), asyncio.Event()

    async def worker(reader, writer):
        await come.put((reader, writer))
        await done.wait()
        writer.close()

    server = await asyncio.start_server(worker, "0.0.0.0", 29555)
    workers = [await come.get() for _ in range(SIZE)]
    for step in range(1, STEPS + 1):
        total = sum([int(await r.readline()) for r, _ in workers]) % 2**64
        for _, w in workers:
            w.write(b"%d\n" % total)
        if step % 50 == 0:
            print(step, total, flush=True)
    done.set()
    server.close()


async def work():
    while True:
        try:
            reader, writer = await asyncio.open_connection(FIRST, 29555)
            break
        except OSError:  # not there yet
            await asyncio.sleep(0.1)
    x = RANK + 1
    for _ in range(STEPS):
        writer.write(b"%d\n" % x)
        x = (int(await reader.readline()) * 6364136223846793005 + RANK) % 2**64
        if "ALL_PRINT" in os.environ:
            print("rank", RANK, x, flush=True)
        await asyncio.sleep(PAUSE)
    writer.close()


async def main():
    await asyncio.gather(work(), *([serve()] if RANK == 0 else []))


asyncio.run(main())
