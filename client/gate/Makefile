# Builds with PGXS, in place or elsewhere:
#   make -C BUILD_DIR -f /path/to/client/gate/Makefile VPATH=/path/to/client/gate PG_CONFIG=...
MODULE_big = regent_gate
OBJS = regent_gate.o lease.o callers.o confirm.o bound.o origin.o restored.o start.o promotion.o commits.o agent_wal.o subscription.o link.o wait.o hooks.o read_only.o
OBJS += position.o reports.o tiers.o pins.o settings.o sessions.o outcomes.o answers.o reread.o wal_scan.o
OBJS += refusals.o descriptions.o defaults.o leftovers.o handover.o lastval.o plans.o functions.o progress.o hidden.o
sources := $(dir $(firstword $(MAKEFILE_LIST)))
UNION_OBJS := $(patsubst $(sources)%.c,%.o,$(sort $(wildcard $(sources)union/*.c)))
OBJS += $(UNION_OBJS)
EXTENSION = regent
DATA = regent--1.0.sql
PGFILEDESC = "regent_gate - no commit is acknowledged without a lease"
PG_CFLAGS = -Wall -Wextra -Wno-unused-parameter -Wno-sign-compare $(GATE_CFLAGS)

# Bitcode is for inlining SQL-callable functions into queries; there is one here, and it is not hot.
override with_llvm = no

PG_CONFIG ?= pg_config
PGXS := $(shell $(PG_CONFIG) --pgxs)
include $(PGXS)

$(UNION_OBJS): | $(CURDIR)/union
$(CURDIR)/union:
	mkdir -p $@

# PGXS hands on what the server was compiled with, which may have been by a newer compiler than is here: warnings that this
# one refuses to hear of are left out. They are of no matter to what is built.
known = $(shell $(CC) $(1) -fsyntax-only -x c /dev/null 2>/dev/null && echo $(1))
override CFLAGS := $(foreach flag,$(CFLAGS),$(if $(filter -W%,$(flag)),$(call known,$(flag)),$(flag)))
