# Builds the NAS kernels: make ep.S cg.A ..., or `make all` for every kernel of
# classes S, W and A. OUT is where the programs go. CFLAGS="-O3 -std=gnu11 -DLEAN -I../../include"
# has cg leave its matrix out of the images of lampause.
# Where another MPI owns mpicc, MPICH's has a name of its own.
MPICC ?= $(shell command -v mpicc.mpich || echo mpicc)
CFLAGS ?= -O3 -std=gnu11 -Wall -Wextra
OUT ?= .
KERNELS = ep cg is mg ft $(FLOWS)
# The simulated applications, which need flow.c.
FLOWS = lu bt sp
CLASSES = S W A B C
ALL = $(foreach k,$(KERNELS),$(foreach c,$(CLASSES),$(k).$(c)))

.PHONY: all every clean $(ALL)
all: $(foreach k,$(KERNELS),$(foreach c,S W A,$(k).$(c)))
every: $(ALL)

$(ALL):
	$(MPICC) $(CFLAGS) -DCLASS=\'$(subst .,,$(suffix $@))\' -o $(OUT)/$@ $(basename $@).c nas.c \
		$(if $(filter $(FLOWS),$(basename $@)),flow.c) -lm

clean:
	rm -f $(addprefix $(OUT)/,$(ALL))
