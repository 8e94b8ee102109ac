<?php
// The PDO client of live/proxy/drivers.rs. Arguments: NAME URL.
declare(strict_types=1);

function write(PDO $db, int $number): void
{
    $db->beginTransaction();
    $insert = $db->prepare("INSERT INTO proxied VALUES (current_setting('app.client'), ?)");
    $insert->execute([$number]);
    // Most losses fall into this pause. PDO then sends DEALLOCATE, and ignores its error.
    usleep(50_000);
    unset($insert);
    $db->commit();
}

$url = parse_url($argv[2]);
$database = ltrim($url['path'], '/');
$db = new PDO("pgsql:host={$url['host']};port={$url['port']};dbname=$database", $url['user'], $url['pass']);
$db->prepare("SELECT set_config('app.client', ?, false)")->execute([$argv[1]]);
$number = 1;
while (!file_exists('stop')) {
    try {
        write($db, $number);
        echo $number++, "\n";
    } catch (PDOException $error) {
        if ($error->getCode() !== '40001') {
            throw $error;
        }
        if ($db->inTransaction()) {
            $db->rollBack();
        }
        echo "retry\n";
    }
}
