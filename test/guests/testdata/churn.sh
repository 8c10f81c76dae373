# The tests of write tracking, by sums, with huge pages, KSM and swap. Before Linux 5.13 only
# programs without restartable sequences can be checkpointed.
mkdir job && cd job
export LAM_TEST_CHURN=/bin/churn LAM_TEST_SWAPOFF=/run/swapoff
GLIBC_TUNABLES=glibc.pthread.rseq=0 pause.test -test.v -test.run Churn
restores.test -test.v -test.run Churn -test.timeout 0
