package arch

import (
	"encoding/binary"

	"golang.org/x/sys/unix"
)

const support_for_this_CPU__lampause_needs_GOARCH_amd64 = true //nolint:staticcheck // the name is an error message

// Names of the architecture.
const (
	Machine    = "x86_64"               // in uname(2), and in the paths of distributions
	ELFMachine = 62                     // EM_X86_64
	Audit      = unix.AUDIT_ARCH_X86_64 // in seccomp filters
	Loader     = "/lib64/ld-linux-x86-64.so.2"
)

// The address space.
const (
	PageSize     = 4096
	AddressLimit = 1 << 47
	UserEnd      = AddressLimit - PageSize // the end of the addresses that a process can map
)

// EpollEvent returns a struct epoll_event, which only x86 packs.
func EpollEvent(events uint32, data uint64) []byte {
	return binary.LittleEndian.AppendUint64(binary.LittleEndian.AppendUint32(nil, events), data)
}

// FeaturesField is the field of /proc/cpuinfo that lists the CPU's features.
const FeaturesField = "flags"

// UserFeatures are the CPU flags that libraries choose code by (ifunc, cpuid)
// or that change the size of XSTATE. Other flags concern the kernel only.
func UserFeatures() []string {
	return []string{
		"adx", "aes", "avx", "avx2", "avx512_bf16", "avx512_bitalg", "avx512_fp16", "avx512_vbmi2",
		"avx512_vnni", "avx512_vpopcntdq", "avx512bw", "avx512cd", "avx512dq", "avx512f", "avx512ifma",
		"avx512vbmi", "avx512vl", "avx_vnni", "amx_bf16", "amx_int8", "amx_tile", "bmi1", "bmi2", "clflushopt",
		"clwb", "clzero", "cmov", "cx16", "cx8", "erms", "f16c", "fma", "fsgsbase", "fsrm", "fxsr", "gfni",
		"lahf_lm", "lzcnt", "abm", "movbe", "movdir64b", "movdiri", "mmx", "ospke", "pclmulqdq", "pku", "pni",
		"popcnt", "rdpid", "rdrand", "rdseed", "rdtscp", "rtm", "sha_ni", "sse", "sse2", "sse4_1", "sse4_2",
		"sse4a", "ssse3", "tsc", "vaes", "vpclmulqdq", "waitpkg", "xgetbv1", "xsave", "xsavec", "xsaveopt",
	}
}
