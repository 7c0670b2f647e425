<?php
// Test client that uses phpredis with default options. See the
// library type in clients_test.go for what it must do.
$clients = [];
for ($i = 0; $i < 20; $i++) {
    $client = new Redis();
    $client->connect($argv[1], (int) $argv[2]);
    $key = "phpredis-$i";
    $client->set($key, $key);
    if ($client->get($key) !== $key) {
        exit(1);
    }
    $clients[] = $client;
}
echo phpversion('redis'), "\n";
stream_get_contents(STDIN);
