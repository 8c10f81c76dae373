# Each fixture of the engine passes checkpoints, trial restores, restarts and rollbacks.
cp -r /fixtures . && mkdir tmp
export LAM_TEST_FIXTURES=$PWD/fixtures TMPDIR=$PWD/tmp
cd -P /proctool
proctool.test -test.v -test.timeout 0 -test.run '^Test(CheckpointAndContinue|KillAndRestart|Rollback|FilesGoBack|Things)$'
