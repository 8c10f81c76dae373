"""run.py MODULE PART PARTS IMAGES [TEST]...: runs every PARTS-th test of a module of CPython, or the named ones.

The results go to results.json. Unless IMAGES is empty, the tests begin once that directory has a checkpoint.
"""
import glob
import json
import os
import re
import sys
import time
import unittest
from test import support

# Families of sockets that lead off the machine, or that kernels often lack.
LEFT_OUT = re.compile(r"VSOCK|CAN|ISOTP|J1939|RDS|TIPC|Bluetooth|QIPCRTR|UDPLITE|SCTP")


def flatten(suite):
    for test in suite:
        yield from flatten(test) if isinstance(test, unittest.TestSuite) else [test]


def main(module, part, parts, images, *named):
    support.use_resources = ["network"] if module == "test_socketserver" else []  # which uses only loopback
    support.verbose = 0
    found = [t for t in flatten(unittest.defaultTestLoader.loadTestsFromName("test." + module)) if not LEFT_OUT.search(t.id())]
    tests = found[int(part)::int(parts)]
    tests = [t for t in tests if t.id() in named] or tests  # a name may be that of a class's fixture
    results = {t.id(): "ok" for t in tests}
    path = os.path.abspath("results.json")
    while images and not glob.glob(images + "/**/COMMITTED", recursive=True):
        time.sleep(0.02)
    outcome = unittest.TestResult()
    unittest.TestSuite(tests).run(outcome)
    for kind in "skipped", "failures", "errors":
        for test, text in getattr(outcome, kind):
            results[getattr(test, "test_case", test).id()] = kind + "\n" + text
    with open(path, "w") as out:
        json.dump(results, out)


if __name__ == "__main__":
    main(*sys.argv[1:])
