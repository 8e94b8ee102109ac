# shellcheck shell=bash
# The steps of with_new_data.rs. Each runs beside one instance, with the variables of Cluster::run_shell.
set -E

sql() { psql -XqAt -v ON_ERROR_STOP=1 -c "$@"; }
answers() { [[ $(sql "$1") == "$2" ]]; }

eventually() {
    local end=$((SECONDS + ${PATIENCE:-30}))
    until "$@" >/dev/null 2>&1; do
        ((SECONDS < end)) || { regent status || true; "$@"; }
        sleep 0.1
    done
}

# ends CODE PATTERN COMMAND...
ends() {
    local output code=0
    output=$("${@:3}" 2>&1) || code=$?
    printf '$ %s\n%s\n' "${*:3}" "$output"
    [[ $code == "$1" && $output =~ $2 ]]
}

writes() { eventually sql 'SELECT pg_current_xact_id()' "$PROXY"; }
streams() { answers "SELECT count(*) FROM pg_stat_replication WHERE state = 'streaming'" 2; }
get() { curl -fsS --cacert "$REGENT_TLS_CA" --cert "$REGENT_TLS_CERT" --key "$REGENT_TLS_KEY" "$1"; }
api() { get "${AGENTS[1]}$1"; }

reinit() {
    ends 6 'is the primary' regent instance reinit "$GROUP" "$GROUP-us-east"
    echo 'host all nobody 192.0.2.0/24 reject' >>"$PGDATA/pg_hba.conf"
    rm "$PGDATA/$(sql "SELECT pg_relation_filepath('pg_description')")"
    ends 1 'could not open file' sql 'TABLE pg_description'
    regent instance reinit "$GROUP" "$INSTANCE"
    answers 'SELECT count(*) > 0 FROM pg_description' t
    grep nobody "$PGDATA/pg_hba.conf"
    test -f "$PGDATA".replaced-*/PG_VERSION
}

back_up_and_drop() {
    sql 'CREATE TABLE item AS SELECT generate_series(1, 1000) AS id'
    pg_basebackup -c fast -D "$SHARED/base"
    if answers 'SHOW archive_mode' on; then
        backrest --start-fast backup
        sql 'INSERT INTO item VALUES (1001)'
    fi
    sql 'SELECT count(*) FROM item' >"$SHARED/rows"
    sql 'SELECT now()' >"$SHARED/time"
    sql 'DROP TABLE item'
    regent config "$GROUP" set work_mem=7MB app.key=s3cret --yes
    if answers 'SHOW archive_mode' on; then backrest check; fi
}

# restore_at_terminal ANSWER ARGUMENTS...
restore_at_terminal() { SHELL=$BASH script -qec "regent restore $(printf '%q ' "$GROUP" "$INSTANCE" "${@:2}")" /dev/null <<<"$1"; }

restore_without_archive() {
    ends 2 'add --yes' regent restore "$GROUP" "$INSTANCE" --from "$SHARED/base"
    ends 6 overlaps regent restore "$GROUP" "$INSTANCE" --from "$PGDATA" --yes
    initdb --no-sync -U "$(sql 'SELECT user')" "$DIR/other"
    ends 6 'allow other-database' regent restore "$GROUP" "$INSTANCE" --from "$DIR/other" --yes
    ends 6 'Recovered to.*Allowed.*Go on.*not confirmed' restore_at_terminal n --from "$DIR/other" --allow other-database
    ends 5 'not finished' restore_at_terminal '' --from "$SHARED/base" --wait 1ms
    eventually ends 1 'waits for a confirmation' regent status "$GROUP"
    ends 6 'regent restore.*--cancel' regent upgrade "$GROUP" --cancel
    writes
    ends 0 'To discard: +[0-9]+ KiB.*Go on.*is restored' restore_at_terminal y --from "$SHARED/base"
    ends 6 'finished restore' regent restore "$GROUP" "$INSTANCE" --from "$SHARED/base" --yes
    writes
}

has_restored_rows() {
    eventually answers 'SELECT count(*) FROM item' "$(cat "$SHARED/rows")"
    eventually answers 'SHOW work_mem' 7MB
    ls "$PGDATA".replaced-*/PG_VERSION
}

serves_patroni_api() {
    eventually ends 0 '"role":"replica".*"role":"leader"' api /cluster
    ends 0 '"role":"primary"' api /patroni
    eventually ends 0 "\"$INSTANCE\"]]" api /history
    ends 0 '"app.key":"<hidden>","work_mem":"7MB"' api /config
    ends 22 401 curl -fsS --cacert "$REGENT_TLS_CA" "${AGENTS[1]}/config"
    ends 0 '^$' curl -fsS --cacert "$REGENT_TLS_CA" "${AGENTS[1]}/primary"
}

backrest() { pgbackrest --config="$SHARED/backrest.conf" --stanza=test --pg1-path="$PGDATA" --pg1-socket-path="$PGHOST" --pg1-port="$PGPORT" "$@"; }

archive() {
    printf '%s\n' '[global]' "repo1-path=$SHARED/repo" "lock-path=$SHARED/lock" "spool-path=$SHARED/spool" \
        log-level-file=off compress-type=lz4 repo1-retention-full=9 >"$SHARED/backrest.conf"
    backrest stanza-create
    local tool="pgbackrest --config=$SHARED/backrest.conf --stanza=test --pg1-path=\$(pwd)"
    regent config "$GROUP" set archive_mode=on "archive_command=$tool archive-push %p" \
        "restore_command=$tool archive-get %f %p" --restart --yes
    eventually regent switchover "$GROUP" --to "$INSTANCE" --yes
}

bad_restores() {
    ends 2 'absolute path' regent restore "$GROUP" "$INSTANCE" --from base --yes
    cp -a "$SHARED/base" "$DIR/base"
    ends 6 'invalid value' regent restore "$GROUP" "$INSTANCE" --from "$DIR/base" --target-time 'at noon' --yes
    ends 6 'recovery ended before' regent restore "$GROUP" "$INSTANCE" --from "$DIR/base" --target-time 2999-01-01 --yes
    writes
}

restore_in_time() { regent restore "$GROUP" "$INSTANCE" --from "$SHARED/base" --target-time "$(cat "$SHARED/time")" "$@"; }

# Leaves the group sealed, with a source that cannot swap its directories.
begin_restore() {
    kill -STOP "$(head -1 "$PGDATA/postmaster.pid")"
    eventually ends 5 'not finished' restore_in_time --yes --wait 1ms
    eventually ends 1 'replacing the data directory' regent status "$GROUP"
    ends 6 'too late' regent restore "$GROUP" --cancel
    eventually ends 0 lease fenced
}

fenced() { ! psql -X -h "$PGHOST/../us-east" -p "$(sed -n 4p "$PGHOST/../us-east/postgres/postmaster.pid")" -c 'SELECT pg_current_xact_id()'; }

finish_restore() {
    ends 5 'replacing the data directory' restore_in_time --wait 1ms
    kill -CONT "$(head -1 "$PGDATA/postmaster.pid")"
    writes
    sql 'CREATE TABLE after_restore ()'
    backrest check
}

# The old backup must reach the timeline of the first restore.
restore_with_pgbackrest_in_sync() {
    eventually compgen -G "$SHARED/repo/archive/test/*/00000002.history"
    eventually regent group set "$GROUP" --mode sync
    pgbackrest --config="$SHARED/backrest.conf" --stanza=test --pg1-path="$DIR/base" restore
    regent restore "$GROUP" "$INSTANCE" --from "$DIR/base" --yes
    sql 'INSERT INTO after_restore DEFAULT VALUES'
    has_restored_rows
    backrest check
    regent status "$GROUP" --wait 30s
}

fails_over() {
    eventually sql 'INSERT INTO after_restore DEFAULT VALUES' "$PRIMARY"
    eventually answers 'SELECT count(*) FROM after_restore' 2
}

check_finds_wrong_gate() {
    ends 6 'PostgreSQL 39 was not found' regent upgrade "$GROUP" --to 39 --check
    ends 6 regent_gate regent upgrade "$GROUP" --to 18 --yes
    # The agents get another path of the gate next, for which they stop a primary.
    regent pause "$GROUP"
    pg_ctl stop
}

own_settings() {
    regent resume "$GROUP"
    writes
    echo "host all \"$INSTANCE\" 192.0.2.0/24 reject" >>"$PGDATA/pg_hba.conf"
    sql "ALTER SYSTEM SET syslog_ident = '$INSTANCE'"
}

is_still_old() {
    writes
    answers "SELECT current_setting('server_version_num')::int / 10000, count(*) FROM item" '17|100000'
    eventually streams
    test ! -e "$PGDATA.unfinished"
}

failed_upgrades() {
    eventually regent switchover "$GROUP" --to "$INSTANCE" --yes
    regent config "$GROUP" set work_mem=7MB --yes
    # The standbys share this host, so they get the tablespace by a copy.
    for standby in us-west eu-west; do regent instance stop "$GROUP" "$GROUP-$standby"; done
    mkdir "$DIR/space"
    sql "CREATE TABLESPACE space LOCATION '$DIR/space'"
    sql 'CREATE TABLE item TABLESPACE space AS SELECT generate_series(1, 100000) AS id'
    for standby in us-west eu-west; do regent instance reinit "$GROUP" "$GROUP-$standby"; done
    sql 'CREATE UNLOGGED TABLE cache AS SELECT 1'
    ends 6 'allow empty-unlogged.*public.cache' regent upgrade "$GROUP" --to 18 --yes
    sql 'DROP TABLE cache'
    sql 'CREATE TABLE purged (id int GENERATED ALWAYS AS (1) STORED PRIMARY KEY); CREATE PUBLICATION regent_purge FOR TABLE purged'
    ends 6 'public.purged would fail' regent upgrade "$GROUP" --to 18 --check
    sql 'DROP TABLE purged'
    sql 'CREATE TABLE unfit (name regproc)'
    ends 6 'reg\* data types' regent upgrade "$GROUP" --to 18 --check
    grep -r unfit "$PGDATA.upgrade-log"
    sql 'DROP TABLE unfit'
    # Version 18 lacks this column, which pg_upgrade finds out only while it restores the schema.
    sql 'CREATE VIEW unfit AS SELECT wal_write FROM pg_stat_wal'
    ends 6 'running pg_upgrade.*pg_upgrade failed' regent upgrade "$GROUP" --to 18 --yes
    is_still_old
    sql 'DROP VIEW unfit'
    begin_upgrade
    ends 6 'regent upgrade.*--cancel' regent restore "$GROUP" --cancel
    regent upgrade "$GROUP" --cancel
    is_still_old
    regent upgrade "$GROUP" --to 18 --check
}

# Returns when pg_upgrade has started the old server.
begin_upgrade() {
    ends 5 'not finished' regent upgrade "$GROUP" --to 18 --yes --wait 1ms
    eventually grep '"-b"' "$PGDATA/postmaster.opts"
}

finish_upgrade() {
    regent upgrade "$GROUP" --to 18
    ends 0 'is upgraded' regent upgrade "$GROUP" --to 18
    test ! -e "$PGDATA.upgrade-log/delete_old_cluster.sh"
    writes
    sql 'INSERT INTO item VALUES (0)'
}

is_upgraded() {
    eventually answers "SELECT current_setting('server_version_num')::int / 10000, count(*) FROM item" '18|100001'
    answers "SELECT current_setting('work_mem'), current_setting('syslog_ident')" "7MB|$INSTANCE"
    answers "SELECT user_name FROM pg_hba_file_rules WHERE auth_method IN ('reject', 'trust')" "{$INSTANCE}"
    grep 17 "$PGDATA".replaced-*/PG_VERSION
}

roll_back() {
    regent status "$GROUP" --wait 30s
    eventually regent switchover "$GROUP" --to "$GROUP-eu-west" --yes
    writes
    regent restore "$GROUP" "$INSTANCE" --from "$PGDATA".replaced-* --yes
    is_still_old
    # The tablespace is free for the next upgrade, and the kept directory still has its files.
    ends 1 '^$' compgen -G "$PGDATA/pg_tblspc/*/PG_18_*"
    ls -d "$PGDATA".replaced-*/pg_tblspc/*/PG_18_*
}

# check CODE AGENT ARGUMENTS...: 0 is OK, 1 a warning, and 2 critical.
check() {
    echo "check_patroni ${*:3}: $1"
    eventually ends "$1" ' (OK|WARNING|CRITICAL)' check_patroni -e "${AGENTS[$2]}" --ca_file "$REGENT_TLS_CA" \
        --cert_file "$REGENT_TLS_CERT" --key_file "$REGENT_TLS_KEY" "${@:3}"
}

patroni_checks() {
    check 0 1 cluster_node_count --critical 3:3 --healthy-critical 3:3
    check 0 1 cluster_has_leader
    check 0 1 cluster_has_replica --critical 2:2 --sync-critical 0:0 --max-lag 1MB
    check 0 1 cluster_is_in_maintenance
    check 0 1 cluster_has_scheduled_action
    check 0 0 cluster_config_has_changed --state-file "$DIR/config" --save
    check 0 1 cluster_config_has_changed --state-file "$DIR/config"
    check 0 0 node_is_primary
    check 0 0 node_is_leader
    check 2 0 node_is_replica
    check 0 1 node_is_replica --is-async --max-lag 1MB
    check 2 1 node_is_replica --is-sync
    check 0 1 node_is_pending_restart
    check 0 1 node_tl_has_changed --timeline 1
    check 0 1 node_patroni_version --patroni-version 4.0.0
    check 0 1 node_is_alive

    eventually regent switchover "$GROUP" --to "$GROUP-us-west" --yes
    regent config "$GROUP" set shared_buffers=64MB --yes
    regent instance stop "$GROUP" "$GROUP-eu-west"
    eventually regent group set "$GROUP" --mode sync
    ends 6 'commits would wait' regent instance reinit "$GROUP" "$INSTANCE"
    check 2 0 node_is_primary
    check 2 0 node_is_leader
    check 0 0 node_is_replica --is-sync
    check 2 0 node_is_pending_restart
    check 2 0 node_tl_has_changed --timeline 1
    check 2 0 cluster_node_count --healthy-critical 3:
    check 0 0 cluster_has_replica --critical 1:1 --sync-critical 1:1
    check 2 0 cluster_has_replica --critical 2:
    check 2 0 cluster_config_has_changed --state-file "$DIR/config"
    regent pause "$GROUP"
    check 2 0 cluster_is_in_maintenance
    for path in /patroni /cluster /history /config; do api $path; echo; done
    pg_ctl stop -D "$PGHOST/../us-west/postgres"
    check 2 0 cluster_has_leader
}
