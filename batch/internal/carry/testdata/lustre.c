/* Runs a command that gets the errors of Lustre 2.15 on ZFS; with $NOFLOCK also that of the mount option. */
#include <errno.h>
#include <linux/filter.h>
#include <linux/seccomp.h>
#include <stddef.h>
#include <stdlib.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <unistd.h>

#define LOAD(field) BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offsetof(struct seccomp_data, field))
/* The call fails unless that argument is 0. */
#define REFUSE(call, arg, error) \
	LOAD(nr), BPF_JUMP(BPF_JMP | BPF_JEQ, call, 0, 3), LOAD(args[arg]), BPF_JUMP(BPF_JMP | BPF_JEQ, 0, 1, 0), \
	BPF_STMT(BPF_RET, SECCOMP_RET_ERRNO | error)

int main(int argc, char **argv)
{
	struct sock_filter rules[] = {
		REFUSE(SYS_fallocate, 3, EOPNOTSUPP),
		REFUSE(SYS_renameat2, 4, EINVAL),
		REFUSE(getenv("NOFLOCK") ? SYS_flock : SYS_tuxcall, 1, ENOSYS),
		BPF_STMT(BPF_RET, SECCOMP_RET_ALLOW),
	};
	struct sock_fprog filter = { sizeof rules / sizeof *rules, rules };

	if (argc > 1 && !prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) && !prctl(PR_SET_SECCOMP, SECCOMP_MODE_FILTER, &filter))
		execvp(argv[1], argv + 1);
	return 127;
}
