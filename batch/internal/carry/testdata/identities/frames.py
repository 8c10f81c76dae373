"""HDF5 takes a file for one that is open already if both have the same device and inode number."""

import os

import h5py

os.chdir(os.environ["TMPDIR"])
for n in reversed(range(60)):  # a restart creates them in another order
    with h5py.File(f"{n:02}.h5", "w") as frame:
        frame.attrs["number"] = n
frames = []
for n in range(60):
    if n in (20, 40):
        os.system(f"gate {n // 20}")
    frames.append(h5py.File(f"{n:02}.h5"))
print([int(frame.attrs["number"]) for frame in frames], frames[0] == h5py.File("00.h5"))
