# The tests of write tracking, with soft-dirty bits, huge pages and swap. Before Linux 5.13 only
# programs below lam can be checkpointed.
mkdir job && cd job
LAM_TEST_CHURN=/bin/churn lam proc run pause.test -test.v -test.run Churn
