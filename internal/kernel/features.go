package kernel

// The features. docs/kernels.md shows their table.
const (
	SeccompTrace            Feature = "seccomp-trace"
	PtraceSavedMask         Feature = "ptrace-saved-mask"
	Fsopen                  Feature = "fsopen"
	CloneSetTID             Feature = "clone3"
	Pidfd                   Feature = "pidfd"
	Openat2                 Feature = "openat2"
	Faccessat2              Feature = "faccessat2"
	StatxMountID            Feature = "statx-mnt-id"
	CapCheckpointRestore    Feature = "cap-checkpoint-restore"
	CloseRange              Feature = "close-range"
	SeccompNotify           Feature = "seccomp-notify"
	SeccompCount            Feature = "seccomp-filters"
	CloseRangeCloexec       Feature = "close-range-cloexec"
	PtraceRseq              Feature = "ptrace-rseq"
	QuotactlFD              Feature = "quotactl-fd"
	PopulateWrite           Feature = "madv-populate-write"
	FDInfoInode             Feature = "fdinfo-ino"
	SocketBufLock           Feature = "so-buf-lock"
	IPCNextID               Feature = "ipc-next-id"
	DontneedLocked          Feature = "madv-dontneed-locked"
	WaitKillable            Feature = "wait-killable-recv"
	InotifyFlags            Feature = "inotify-flags"
	Collapse                Feature = "madv-collapse"
	TimeNamespaceAtExec     Feature = "timens-exec"
	MemfdExec               Feature = "mfd-exec"
	LocalPortRange          Feature = "ip-local-port-range"
	MembarrierRegistrations Feature = "membarrier-registrations"
	EventfdSemaphore        Feature = "eventfd-semaphore"
	HandleFID               Feature = "at-handle-fid"
	SeccompSyncWakeUp       Feature = "seccomp-sync-wake-up"
	PagemapScan             Feature = "pagemap-scan"
	MapDroppable            Feature = "map-droppable"
	TimerIDs                Feature = "timer-ids"
	TCPRTOMax               Feature = "tcp-rto-max"
)

var features = []FeatureInfo{
	{SeccompTrace, "SECCOMP_RET_TRACE", "4.14", ForFiles, "only the lengths of open files roll back, unless there is seccomp user notification", cached(probeSeccompTrace)},
	{PtraceSavedMask, "PTRACE_GETSIGMASK during sigsuspend", "5.1", Optional, "nothing is lost: the thread makes a call first", cached(probePtraceSavedMask)},
	{Fsopen, "fsopen", "5.2", Optional, "a checkpoint refuses open POSIX message queues", cached(probeFsopen)},
	{CloneSetTID, "clone3 with set_tid", "5.5", Optional, "processes and threads get their ids one at a time, so a restart takes longer", cached(probeCloneSetTID)},
	{Pidfd, "pidfd_open and pidfd_getfd", "5.6", Optional, "checkpoints stop the program for longer, and refuse its pidfds; file operations are intercepted by ptrace", cached(probePidfd)},
	{Openat2, "openat2", "5.6", ForCheckpoints, "no restart", cached(probeOpenat2)},
	{Faccessat2, "faccessat2", "5.8", ForCheckpoints, "no checkpoint", cached(probeFaccessat2)},
	{StatxMountID, "STATX_MNT_ID", "5.8", Optional, "nothing is lost: mounts are told apart by /proc", cached(probeStatxMountID)},
	{CapCheckpointRestore, "CAP_CHECKPOINT_RESTORE", "5.9", ForCheckpoints, "no restart", cached(probeCapCheckpointRestore)},
	{CloseRange, "close_range", "5.9", ForCheckpoints, "no checkpoint", cached(probeCloseRange)},
	{SeccompNotify, "seccomp user notification", "5.9", ForFiles, "file operations are intercepted by ptrace", cached(probeSeccompNotify)},
	{SeccompCount, "Seccomp_filters in /proc/PID/status", "5.9", Optional, "file operations are intercepted by ptrace", cached(probeSeccompCount)},
	{CloseRangeCloexec, "CLOSE_RANGE_CLOEXEC", "5.11", Optional, "descriptors are marked one by one", cached(probeCloseRangeCloexec)},
	{PtraceRseq, "PTRACE_GET_RSEQ_CONFIGURATION", "5.13", Optional, "programs run without restartable sequences", cached(probePtraceRseq)},
	{QuotactlFD, "quotactl_fd", "5.14", Optional, "a full quota is noticed only when a write fails", cached(probeQuotactlFD)},
	{PopulateWrite, "MADV_POPULATE_WRITE", "5.14", Optional, "the first checkpoint stops the program for longer", cached(probePopulateWrite)},
	{FDInfoInode, "ino in /proc/PID/fdinfo", "5.14", Optional, "writes of several threads to large files take longer", cached(probeFDInfoInode)},
	{SocketBufLock, "SO_BUF_LOCK", "5.15", Optional, "restored TCP sockets may have other buffer sizes; on one node, no checkpoint is taken while a connection with SO_RCVBUF is full", cached(probeSocketBufLock)},
	{IPCNextID, "shm_next_id in user namespaces", "5.16", Optional, "a rollback in place fails if a System V object was removed since the checkpoint; a restart works", cached(probeIPCNextID)},
	{DontneedLocked, "MADV_DONTNEED_LOCKED", "5.18", Optional, "locked memory is unlocked for a moment in a rollback", cached(probeDontneedLocked)},
	{WaitKillable, "SECCOMP_FILTER_FLAG_WAIT_KILLABLE_RECV", "5.19", Optional, "a thread is stopped by ptrace while it opens a file for writing or changes a name, which takes longer", cached(probeWaitKillable)},
	{InotifyFlags, "flags of inotify watches in /proc", "5.19", Optional, "a checkpoint refuses inotify watches", cached(probeInotifyFlags)},
	{Collapse, "MADV_COLLAPSE", "6.1", Optional, "huge pages that a checkpoint splits return only as fast as khugepaged works", cached(probeCollapse)},
	{TimeNamespaceAtExec, "entering a time namespace at exec", "6.2", Optional, "nothing is lost: restored processes enter it at fork", cached(probeTimeNamespaceAtExec)},
	{MemfdExec, "MFD_EXEC", "6.3", Optional, "nothing is lost", cached(probeMemfdExec)},
	{LocalPortRange, "IP_LOCAL_PORT_RANGE", "6.3", Optional, "a job on one node that resumes there waits up to a minute for the port of a connection that it has closed since", cached(probeLocalPortRange)},
	{MembarrierRegistrations, "MEMBARRIER_CMD_GET_REGISTRATIONS", "6.3", Optional, "registrations are found by trying the barriers; the one for global barriers is lost at a restart", cached(probeMembarrierRegistrations)},
	{EventfdSemaphore, "eventfd-semaphore in /proc/PID/fdinfo", "6.5", Optional, "a checkpoint reads and refills each eventfd, which may cause one more edge in epoll", cached(probeEventfdSemaphore)},
	{HandleFID, "AT_HANDLE_FID", "6.5", Optional, "on some file systems, files are told apart by their birth times", cached(probeHandleFID)},
	{SeccompSyncWakeUp, "SECCOMP_USER_NOTIF_FD_SYNC_WAKE_UP", "6.6", Optional, "file operations that are journaled take longer", cached(probeSeccompSyncWakeUp)},
	{PagemapScan, "PAGEMAP_SCAN with UFFD_FEATURE_WP_ASYNC", "6.7", Optional, "each checkpoint reads all memory to find what has changed", cached(probePagemapScan)},
	{MapDroppable, "MAP_DROPPABLE", "6.11", Optional, "nothing is lost: such memory of a newer kernel restarts as ordinary memory", cached(probeMapDroppable)},
	{TimerIDs, "PR_TIMER_CREATE_RESTORE_IDS", "6.15", Optional, "a rollback in place fails if a POSIX timer was deleted since the checkpoint; a restart works", cached(probeTimerIDs)},
	{TCPRTOMax, "tcp_rto_max_ms", "6.15", Optional, "ranks take longer to go on after a network outage", cached(probeTCPRTOMax)},
}

// The backports are those that the probes find on RHEL 8.10 and 9.6.
var presets = []Preset{
	{"rhel8", "RHEL 8", "4.18", []Feature{Fsopen, Openat2, Faccessat2, CapCheckpointRestore, CloseRange, CloseRangeCloexec, InotifyFlags, TimeNamespaceAtExec}},
	{"debian11", "Debian 11", "5.10", nil},
	{"rhel9", "RHEL 9", "5.14", []Feature{IPCNextID, DontneedLocked, InotifyFlags, Collapse, TimeNamespaceAtExec, MemfdExec, EventfdSemaphore}},
	{"ubuntu22.04", "Ubuntu 22.04", "5.15", nil},
	{"debian12", "Debian 12", "6.1", nil},
}
