/*
 * origin.c - tells an instance from a copy of its data directory.
 *
 * A copy has the configuration of the instance, and so the paths of its lease
 * file, its archive and its logs.  It lacks the command line: an agent gives
 * regent.lease_file there.  But an instance may be started by hand, too.  So at
 * each start by an agent the gate notes the machine and the directory in a file.
 * A copy takes that file along, and it then names another place.
 */
#include "postgres.h"

#include <unistd.h>

#include "miscadmin.h"
#include "storage/fd.h"
#include "utils/guc.h"
#include "utils/guc_tables.h"

#include "gate.h"

#define ORIGIN_FILE "regent.origin"

Origin		origin = ORIGIN_INSTANCE;

/* Settings by which a copy would reach what belongs to the instance, and their values in a copy. */
static const struct
{
	const char *name;
	const char *prefix;			/* of the values that are replaced */
	const char *value;
}			detached[] =
{
	{"regent.lease_file", "", ""},
	/* The copy's WAL files and histories have the names of the instance's. */
	{"archive_mode", "", "off"},
	{"archive_cleanup_command", "", ""},
	{"recovery_end_command", "", ""},
	/* A publisher sends each change only once. */
	{"max_logical_replication_workers", "", "0"},
	/* Without workers, PostgreSQL warns of each subscription in this interval.  The agent's is 50 ms. */
	{"wal_retrieve_retry_interval", "", "5s"},
	{"primary_slot_name", "regent_", ""},
	{"log_directory", "/", "log"},
	{"external_pid_file", "/", "external.pid"},
	{"stats_temp_directory", "/", "pg_stat_tmp"},
};

static bool
is_same_file(const char *one, const char *other)
{
	struct stat a;
	struct stat b;

	return stat(one, &a) == 0 && stat(other, &b) == 0 && a.st_dev == b.st_dev && a.st_ino == b.st_ino;
}

static bool
is_other_data_directory(const char *path)
{
	return access(psprintf("%s/PG_VERSION", path), F_OK) == 0 && !is_same_file(path, ".");
}

/* The file has the name of the machine and the path of the directory, a line each. */
static bool
read_origin(char *machine, char *directory)
{
	FILE	   *file = fopen(ORIGIN_FILE, "r");
	bool		is_complete;

	if (file == NULL)
		return false;
	is_complete = fgets(machine, MAXPGPATH, file) != NULL && fgets(directory, MAXPGPATH, file) != NULL &&
		strchr(directory, '\n') != NULL;
	fclose(file);
	if (is_complete)
	{
		machine[strcspn(machine, "\n")] = '\0';
		directory[strcspn(directory, "\n")] = '\0';
	}
	return is_complete;
}

/* A failure must not prevent the start of an instance, as on a full disk. */
static void
write_origin(const char *machine)
{
	FILE	   *file = fopen(ORIGIN_FILE, "w");
	bool		is_written = file != NULL && fprintf(file, "%s\n%s\n", machine, DataDir) > 0;

	if ((file != NULL && fclose(file) != 0) || !is_written)
		ereport(LOG,
				(errcode_for_file_access(),
				 errmsg("regent gate: could not write file \"%s\" in the data directory: %m", ORIGIN_FILE)));
}

/* A copy of files keeps symbolic links.  Two servers would then write the same WAL, or the same tables. */
static void
refuse_shared(const char *instance, const char *path)
{
	if (is_same_file(path, psprintf("%s/%s", instance, path)))
		ereport(FATAL,
				(errcode(ERRCODE_OBJECT_IN_USE),
				 errmsg("regent gate: this copy shares the directory \"%s\" with the instance in \"%s\"", path, instance),
				 errhint("Copy that directory too, and point the symbolic link in \"%s\" to the copy.", DataDir)));
}

static void
refuse_shared_directories(const char *instance)
{
	DIR		   *tablespaces = AllocateDir("pg_tblspc");
	struct dirent *entry;

	refuse_shared(instance, "pg_wal");
	while ((entry = ReadDir(tablespaces, "pg_tblspc")) != NULL)
		if (entry->d_name[0] != '.')
			refuse_shared(instance, psprintf("pg_tblspc/%s", entry->d_name));
	FreeDir(tablespaces);
}

/* Values on the command line stay: they were meant for the copy. */
static void
detach_from(const char *instance)
{
	refuse_shared_directories(instance);
	ereport(LOG,
			(errmsg("regent gate: this is a copy beside the instance in \"%s\"", instance),
			 errdetail("It does not use the lease, the archive, the subscriptions or the log files of the instance."),
			 errhint("Settings on the command line are used as they are.")));
	for (int i = 0; i < lengthof(detached); i++)
	{
		struct config_generic *setting = find_setting(detached[i].name);
		const char *value;

		if (setting == NULL || setting->source >= PGC_S_ARGV)
			continue;
		/* A check of privileges would need the catalogue, which a postmaster cannot read. */
		value = GetConfigOption(detached[i].name, false, false);
		if (value != NULL && strncmp(value, detached[i].prefix, strlen(detached[i].prefix)) == 0)
			SetConfigOption(detached[i].name, detached[i].value, PGC_POSTMASTER, PGC_S_OVERRIDE);
	}
}

/* Runs in the postmaster.  Its working directory is the data directory. */
void
look_for_origin(void)
{
	char		here[MAXPGPATH] = "";
	char		machine[MAXPGPATH];
	char		directory[MAXPGPATH];
	bool		is_noted;

	if (!IsPostmasterEnvironment || IsUnderPostmaster)
		return;
	(void) gethostname(here, sizeof(here) - 1);
	is_noted = read_origin(machine, directory);
	if (is_noted && strcmp(machine, here) == 0 && is_same_file(directory, "."))
		return;
	if (find_setting("regent.lease_file")->source == PGC_S_ARGV)
	{
		write_origin(here);
		return;
	}
	/* A backup from before that file has none.  The server that uses the commits file is the instance then. */
	if (!is_noted || !is_other_data_directory(directory))
		snprintf(directory, sizeof(directory), "/proc/%d/cwd", commits_postmaster());
	origin = is_other_data_directory(directory) ? ORIGIN_BESIDE_INSTANCE : ORIGIN_UNKNOWN;
	if (origin == ORIGIN_BESIDE_INSTANCE)
		detach_from(directory);
}
