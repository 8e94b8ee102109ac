-- Password verifiers stay out of the log and the statistics.
SET log_statement = 'none';
SET log_min_duration_statement = '-1';
SET log_min_error_statement = 'panic';
SET "pgaudit.log_statement" = 'off';
SET "pg_stat_statements.track_utility" = 'off';
