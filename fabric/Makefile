# `./run build`, `./run lint`, `./run fuzz` and test/fabric call this. DESIGN.md explains the code.
OUT ?= ../bin
CFLAGS ?= -O2 -flto=auto -fstack-protector-strong
# lampause embeds the sources of the component for Open MPI, so they are below a Go package.
COMPANION := ../mpi/companion

# libfabric fixes the parameters of its calls, used or not.
FLAGS := -std=gnu11 -D_GNU_SOURCE -I. -I$(COMPANION) -isystem ../include -pthread -Werror -Wall -Wextra -Wshadow -Wconversion \
	-Wformat=2 -Wmissing-prototypes -Wvla -Wno-unused-parameter
# SYSROOT has the headers and libraries of an older glibc, with which the results then load. The compiler would prefer
# this machine's libraries to those. The headers of libfabric and libibverbs are this machine's.
ifdef SYSROOT
FLAGS += --sysroot=$(SYSROOT) -B$(SYSROOT)/usr/lib64 -idirafter /usr/include
endif
CHECKED := -g1 -Og -fno-sanitize-recover=all

PROTOCOL := $(sort $(wildcard base/*.c protocol/*.c))
LIBRARY := $(PROTOCOL) $(sort $(wildcard wire/*.c site/*.c ofi/*.c))
SITE_DEVICE := $(addprefix site/,choice.c leftovers.c library.c provider.c)
WORLD := test/test.c test/world.c test/site_world.c site/channel.c $(PROTOCOL)
CHECK := check.c check_site.c
HEADERS := $(wildcard *.h */*.h) $(COMPANION)/openmpi/abi.h
OPENMPI := $(sort $(wildcard $(COMPANION)/openmpi/*.c))
ALL := $(LIBRARY) $(OPENMPI) $(CHECK) $(wildcard test/*.c)
COMMON := $(HEADERS) ../include/lampause.h Makefile

.PHONY: all openmpi lint format $(ALL:%=tidy/%)
all: openmpi $(OUT)/liblampause-fabric.so $(OUT)/lam-fabric-check
openmpi: $(OUT)/mca_hook_lampause.so

# It needs no other headers. nostdlib: its symbols have no versions, so it loads with any glibc.
$(OUT)/mca_hook_lampause.so: $(OPENMPI) $(COMPANION)/openmpi/abi.h Makefile
	$(CC) $(FLAGS) $(CFLAGS) -fPIC -fvisibility=hidden -shared -nostdlib -o $@ $(OPENMPI) -Wl,-z,now

# nodelete: its threads outlive a dlclose.
$(OUT)/liblampause-fabric.so: $(LIBRARY) ofi/exports.map $(COMMON)
	$(CC) $(FLAGS) $(CFLAGS) -fno-lto -fPIC -c -o $@.o ofi/exports.c
	$(CC) $(FLAGS) $(CFLAGS) -fPIC -fvisibility=hidden -shared -o $@ $@.o $(filter-out ofi/exports.c,$(LIBRARY)) \
		-Wl,-soname,libfabric.so.1,--version-script,ofi/exports.map,-z,nodelete,-z,defs,-z,now -ldl
	rm $@.o

$(OUT)/lam-fabric-check: $(CHECK) $(sort $(wildcard base/*.c wire/verbs*.c)) $(SITE_DEVICE) $(COMMON)
	$(CC) $(FLAGS) $(CFLAGS) -o $@ $(filter %.c,$^) -ldl

$(OUT)/cases $(OUT)/traffic: $(OUT)/%: test/%.c $(WORLD) $(COMMON)
	$(CC) $(FLAGS) $(CHECKED) -DDIRECT_CHUNK_KB=100 -fsanitize=address,undefined -o $@ $(filter %.c,$^)

$(OUT)/provider-address $(OUT)/provider-thread: $(OUT)/provider-%: test/provider.c test/test.c $(LIBRARY) $(COMMON)
	$(CC) $(FLAGS) $(CHECKED) -fsanitize=$*,undefined -Wno-tsan -o $@ $(filter %.c,$^) -ldl

$(OUT)/libibverbs.so.1: test/verbs.c $(COMMON)
	$(CC) $(FLAGS) -g1 -Og -fPIC -shared -o $@ $<

$(OUT)/libfaulty-fi.so: test/faulty.c $(COMMON)
	$(CC) $(FLAGS) -g1 -Og -fPIC -shared -o $@ $< -Wl,--no-as-needed -lfabric -ldl

$(OUT)/fuzz: test/fuzz.c $(WORLD) $(COMMON)
	clang $(FLAGS) $(CHECKED) -fsanitize=fuzzer,address,undefined -o $@ $(filter %.c,$^)

lint: $(ALL:%=tidy/%)
	clang-format --style=file:.clang-format --dry-run -Werror $(ALL) $(HEADERS)

$(ALL:%=tidy/%): tidy/%:
	clang-tidy --config-file=.clang-tidy --quiet $* -- $(FLAGS) -fno-caret-diagnostics

format:
	clang-format --style=file:.clang-format -i $(ALL) $(HEADERS)
