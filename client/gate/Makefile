# Builds with PGXS, in place or elsewhere:
#   make -C BUILD_DIR -f /path/to/client/gate/Makefile VPATH=/path/to/client/gate PG_CONFIG=...
MODULE_big = regent_gate
# The parts beside the fence. A union needs PostgreSQL 15.
PARTS = session $(if $(filter 13 14,$(MAJORVERSION)),,union)
sources := $(dir $(firstword $(MAKEFILE_LIST)))
PART_OBJS = $(patsubst $(sources)%.c,%.o,$(foreach part,fence $(PARTS),$(sort $(wildcard $(sources)$(part)/*.c))))
OBJS = regent_gate.o compat.o $(PART_OBJS)
EXTENSION = regent
DATA = regent--1.0.sql
PGFILEDESC = "regent_gate - no commit is acknowledged without a lease"
PG_CFLAGS = -Wall -Wextra -Wno-unused-parameter -Wno-sign-compare $(PARTS:%=-DWITH_%) $(GATE_CFLAGS)

# Bitcode is for inlining SQL-callable functions into queries; there is one here, and it is not hot.
override with_llvm = no

PG_CONFIG ?= pg_config
PGXS := $(shell $(PG_CONFIG) --pgxs)
include $(PGXS)

directories = $(addprefix $(CURDIR)/,fence $(PARTS))
$(PART_OBJS): | $(directories)
$(directories):
	mkdir -p $@

# PGXS hands on what the server was compiled with, which may have been by a newer compiler than is here: warnings that this
# one refuses to hear of are left out. They are of no matter to what is built.
known = $(shell $(CC) $(1) -fsyntax-only -x c /dev/null 2>/dev/null && echo $(1))
override CFLAGS := $(foreach flag,$(CFLAGS),$(if $(filter -W%,$(flag)),$(call known,$(flag)),$(flag)))
