// vectors GATE: keeps values in an AVX register and in MXCSR until the file GATE exists.
#include <stdio.h>
#include <string.h>
#include <sys/syscall.h>
#include <xmmintrin.h>

int main(int argc, char **argv) {
  char in[32] = "both halves of a ymm register..", out[32];
  if (argc != 2) return 64;
  _MM_SET_ROUNDING_MODE(_MM_ROUND_UP);
  asm volatile("vmovdqu %[in], %%ymm9\n"
               "mov %[mkdir], %%eax; mov %[ready], %%rdi; mov $0700, %%esi; syscall\n"
               "1: mov %[access], %%eax; mov %[gate], %%rdi; xor %%esi, %%esi; syscall\n"
               "test %%eax, %%eax; jnz 1b\n"
               "vmovdqu %%ymm9, %[out]"
               : [out] "=m"(out)
               : [in] "m"(in), [ready] "r"("ready"), [gate] "r"(argv[1]), [mkdir] "i"(SYS_mkdir), [access] "i"(SYS_access)
               : "rax", "rdi", "rsi", "rcx", "r11", "xmm9", "memory");
  puts(!memcmp(in, out, sizeof in) && _MM_GET_ROUNDING_MODE() == _MM_ROUND_UP ? "kept" : "lost");
}
