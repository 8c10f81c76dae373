"""A Python program that takes part in its checkpoints, as takespart.c does."""
import os
import sys
import time

import numpy

sys.path.insert(0, sys.argv[1])
import lampause  # noqa: E402

size = 1 << 20
kept = numpy.zeros(size, dtype=numpy.int64)
table = numpy.arange(size)
scratch = numpy.empty(size)
ready = True


def fill(event):
    global ready
    assert ready == (event == lampause.BEFORE)
    if event == lampause.BEFORE:
        ready = False
        table[:] = 0  # what is in there now must not matter
    else:
        table[:] = numpy.arange(size)
        ready = True


lampause.register("table", fill)
lampause.drop(scratch)
lampause.rebuild(table)
for step in range(12):
    with lampause.section():
        assert ready
        scratch[:] = table * 2.0
        kept += (scratch // 2).astype(numpy.int64)
    print("step", step, "ok", kept.sum(), flush=True)
    time.sleep(0.01)
while not os.path.exists("gate"):
    time.sleep(0.002)
print("fine")
